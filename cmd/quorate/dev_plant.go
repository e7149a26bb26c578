package main

import (
	"fmt"
	"net"
	"strconv"

	"quorate/gateway/plant"
	quoratev1 "quorate/proto/quorate/v1"
)

const (
	demoSource  = "tanks"
	demoStandIn = 210
	// demoCounter is in the second namespace of the group's first source.
	demoCounter = "ns=4;s=Line.Counter"
	// demoPlantPort follows the members' OPC UA ports, and so does demoPlantOffset from --base-port.
	demoPlantPort, demoPlantOffset = 4850, 30
)

func (f *devFlags) plantAddress() string {
	if !f.plant {
		return ""
	}
	port := demoPlantPort
	if f.basePort != 0 {
		port = f.basePort + demoPlantOffset
	}
	return net.JoinHostPort(devHost, strconv.Itoa(port))
}

// startPlant runs the tank line in this process, so that it outlives members that are killed.
func (p *devPlan) startPlant() (stop func() error, err error) {
	if p.plant == "" {
		return func() error { return nil }, nil
	}
	line, err := plant.Start(plant.Config{Address: p.plant})
	if err != nil {
		return nil, fmt.Errorf("%w; choose other ports with --base-port", err)
	}
	return line.Stop, nil
}

// addPlant makes the tank line the source of a set. A Backup stands in, so that writes go on.
func (p *devPlan) addPlant(set *quoratev1.RedundantSet) {
	if p.plant == "" {
		return
	}
	set.Sources = []*quoratev1.Source{{Id: demoSource, Urls: []string{"opc.tcp://" + p.plant}, Policy: "None"}}
	set.Policies = &quoratev1.RedundancyPolicies{StandIn: demoStandIn}
}

// plantSteps are what to try with the tank line.
func plantSteps(quorate string, plan *devPlan) []step {
	return []step{
		{quorate + " source ls", "how each server reaches the tank line"},
		{quorate + " ua failover --endpoint " + plan.members[0].OPCUA + " " + quote(demoCounter), "a live tag; leave it running"},
	}
}
