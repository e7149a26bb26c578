package plant

import (
	"context"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/gopcua/opcua/id"
	"github.com/gopcua/opcua/ua"

	"quorate/opcua/space"
)

const (
	tanks = 5
	// countersInTable leaves room for their folder and references.
	countersInTable = space.MaxTableNodes / 2
	// A tank is filled to full, heated to its set point, and emptied to empty, in per cent.
	full, empty = 90.0, 5.0
	// flow is what a valve lets through in a tick, in per cent; heating is the same in kelvin.
	flow, heating = 0.25, 0.2
	ambient       = 18.0
	// litresPerPercent makes a tank one of 2,000 l.
	litresPerPercent = 20

	filling, warming, draining = "Filling", "Heating", "Draining"
)

var lineTags = []tagSpec{
	{"Counter", "Counts up ten times a second.", uint32(0), false},
	{"Running", "The tanks stand still while it is false.", true, true},
	{"Recipe", "What is brewed.", "pale-ale", true},
	{"Register", "For clients to write; the line doesn't use it.", int64(0), true},
	{"ServiceLevel", "For a source's levelTo.", byte(0), true},
	{"ServiceCounter", "For a source's levelTo.", uint32(0), true},
}

func tankTags(level float64) []tagSpec {
	return []tagSpec{
		{"Level", "In per cent.", level, false},
		{"Temperature", "In °C.", ambient, false},
		{"SetPoint", "The temperature to which a batch is heated, in °C.", 66.0, true},
		{"Flow", "In litres a second; out of the tank if negative.", 0.0, false},
		{"Phase", "Filling, Heating or Draining.", filling, false},
		{"InletOpen", "", true, false},
		{"OutletOpen", "", false, false},
		{"HeaterOn", "", false, false},
		{"Batches", "That were finished.", uint32(0), false},
	}
}

func tankName(number int) string { return fmt.Sprintf("Tank%d", number) }

func (p *Plant) addLine(edit *space.Edit) {
	line := p.addFolder(edit, space.NumericKey(0, id.ObjectsFolder), "Line")
	p.addTags(edit, line, "Line", lineTags)
	for number := 1; number <= tanks; number++ {
		name := tankName(number)
		p.addTags(edit, p.addFolder(edit, line, name), name, tankTags(15*float64(number)))
	}
}

// counterTables returns the counters in as many tables as they need.
func (p *Plant) counterTables() (tables []space.Source, err error) {
	var folder space.Key
	for from := 0; from < p.cfg.Counters && err == nil; from += countersInTable {
		table := space.NewTable()
		tables = append(tables, table)
		err = table.Edit(func(edit *space.Edit) error {
			if from == 0 {
				folder = p.addFolder(edit, space.NumericKey(0, id.ObjectsFolder), "Counters")
			}
			for i := from; i < min(from+countersInTable, p.cfg.Counters); i++ {
				name := strconv.Itoa(i)
				p.addTags(edit, folder, "Counters", []tagSpec{{name: name, first: uint32(0)}})
				p.counters = append(p.counters, p.tags["Counters."+name])
			}
			return nil
		})
	}
	return tables, err
}

func (p *Plant) simulate(ctx context.Context) {
	every := time.NewTicker(Tick)
	defer every.Stop()
	for {
		select {
		case now := <-every.C:
			p.step(now)
		case <-ctx.Done():
			return
		}
	}
}

func (p *Plant) step(now time.Time) {
	set := func(name string, value any) {
		if p.Get(name) != value {
			p.store(p.tags[name], ua.MustVariant(value), now)
		}
	}
	ticks := p.Get("Line.Counter").(uint32) + 1
	set("Line.Counter", ticks)
	const perSecond = uint32(time.Second / Tick) // Each tick has its share of the counters.
	seconds := ua.MustVariant(ticks / perSecond)
	for i := int(ticks % perSecond); i < len(p.counters); i += int(perSecond) {
		p.store(p.counters[i], seconds, now)
	}
	for number := 1; number <= tanks; number++ {
		name := tankName(number) + "."
		if p.Get("Line.Running") == true {
			stepTank(func(tag string) any { return p.Get(name + tag) }, func(tag string, value any) { set(name+tag, value) })
		} else {
			set(name+"Flow", 0.0)
		}
	}
}

func stepTank(get func(tag string) any, set func(tag string, value any)) {
	level, temperature, phase := get("Level").(float64), get("Temperature").(float64), get("Phase").(string)
	var change float64
	switch phase {
	case filling:
		change, temperature = flow, (temperature*level+ambient*flow)/(level+flow)
		if level+change >= full {
			phase = warming
		}
	case warming:
		// Water gets no hotter than it boils, whatever was written.
		if temperature += heating; temperature >= get("SetPoint").(float64) || temperature >= 100 {
			phase = draining
		}
	case draining:
		if change = -flow; level+change <= empty {
			phase = filling
			set("Batches", get("Batches").(uint32)+1)
		}
	}
	set("Level", level+change)
	set("Temperature", math.Round(temperature*100)/100)
	set("Flow", change*litresPerPercent/Tick.Seconds())
	set("Phase", phase)
	set("InletOpen", phase == filling)
	set("HeaterOn", phase == warming)
	set("OutletOpen", phase == draining)
}
