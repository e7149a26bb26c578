package main

import (
	"cmp"
	"fmt"
	"path"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"quorate/input"
	quoratev1 "quorate/proto/quorate/v1"
)

// shownName is a name as it is, or quoted with escapes if it would steer the terminal.
func shownName(name string) string {
	if strings.ContainsFunc(name, input.Steers) {
		return strconv.Quote(name)
	}
	return name
}

// sizeText is a number of bytes for people.
func sizeText(bytes int64) string {
	if bytes < 1024 {
		return fmt.Sprintf("%d B", bytes)
	}
	size, unit := float64(bytes)/1024, 0
	for ; size >= 1024; unit++ {
		size /= 1024
	}
	return fmt.Sprintf("%.1f %ciB", size, "KMGTPE"[unit])
}

// counted is a number with its noun.
func counted(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}

func ageText(age *durationpb.Duration) string { return age.AsDuration().Round(time.Second).String() }

// storageText says where an origin's files are.
func storageText(o *quoratev1.Origin) string {
	switch smb, s3, sftp := o.GetSmb(), o.GetS3(), o.GetSftp(); {
	case smb != nil:
		return "//" + path.Join(smb.GetAddress(), smb.GetShare(), smb.GetPath())
	case s3 != nil:
		return strings.TrimSuffix(s3.GetEndpoint(), "/") + "/" + path.Join(s3.GetBucket(), s3.GetPrefix())
	case sftp != nil:
		return sftp.GetUser() + "@" + sftp.GetAddress() + ":" + sftp.GetPath()
	}
	return cmp.Or(o.GetLocal().GetPath(), o.GetNfs().GetPath())
}

func printOrigins(p *printer, origins ...*quoratev1.RegisteredOrigin) {
	rows := make([][]cell, 0, len(origins))
	for _, r := range origins {
		o, enabled, by := r.GetOrigin(), cell{"yes", good}, "command"
		if !o.GetEnabled() {
			enabled = cell{"no", warn}
		}
		if r.GetDeclared() {
			by = "topology"
		}
		members := cmp.Or(strings.Join(o.GetMembers(), ","), "all")
		rows = append(rows, text(o.GetId(), o.GetType(), o.GetPlace(), o.GetPriority(), enabled, o.GetRole(), members, by, storageText(o)))
	}
	p.table([]string{"ORIGIN", "TYPE", "PLACE", "PRIORITY", "ENABLED", "ROLE", "MEMBERS", "SET BY", "STORAGE"}, rows)
}

// printDeclared prints the origins and subtrees of a topology, whose defaults may be left out.
func printDeclared(p *printer, topology *quoratev1.Topology) {
	var rows [][]cell
	for _, o := range topology.GetOrigins() {
		rows = append(rows, text(o.GetId(), o.GetType(), shownName(cmp.Or(o.GetPlace(), "/")), storageText(o)))
	}
	if len(rows) > 0 {
		p.line("")
		p.table([]string{"ORIGIN", "TYPE", "PLACE", "STORAGE"}, rows)
	}
	printSubtrees(p, topology.GetSubtrees())
}

func printSubtrees(p *printer, subtrees []*quoratev1.Subtree) {
	if len(subtrees) == 0 {
		return
	}
	yes := map[bool]string{true: "yes", false: "no"}
	rows := make([][]cell, 0, len(subtrees))
	for _, s := range subtrees {
		maxStale := ""
		if s.GetMaxStale() != nil {
			maxStale = s.GetMaxStale().AsDuration().String()
		}
		rows = append(rows, text(shownName(s.GetPath()), maxStale, yes[s.GetKeep()], yes[s.GetOpcua()]))
	}
	p.line("")
	p.table([]string{"SUBTREE", "MAX STALE", "KEEP", "OPC UA"}, rows)
}

// printOrigin prints each setting that an origin has, under its key in a document.
func printOrigin(p *printer, r *quoratev1.RegisteredOrigin) {
	(&columns{}).write(p, settingRows("", r.GetOrigin().ProtoReflect()))
	p.line("")
	if r.GetDeclared() {
		p.line("declared by the topology, last changed at revision %d", r.GetRevision())
		return
	}
	p.line("last changed at revision %d", r.GetRevision())
}

func settingRows(prefix string, m protoreflect.Message) (rows [][]cell) {
	for i := range m.Descriptor().Fields().Len() {
		field := m.Descriptor().Fields().Get(i)
		switch key, value := prefix+field.TextName(), m.Get(field); {
		case !m.Has(field):
		case field.IsList():
			for j := range value.List().Len() {
				rows = append(rows, text(key, value.List().Get(j).String()))
			}
		case input.IsDuration(field):
			rows = append(rows, text(key, value.Message().Interface().(*durationpb.Duration).AsDuration()))
		case field.Message() != nil:
			rows = append(rows, settingRows(key+".", value.Message())...)
		default:
			rows = append(rows, text(key, value.String()))
		}
	}
	return rows
}

// fileNote says what is unusual of a file.
func fileNote(f *quoratev1.FileInfo) (note cell) {
	var notes []string
	if f.GetPinned() {
		notes = append(notes, "pinned")
	}
	if f.GetStale() {
		notes, note.colour = append(notes, "stale, as of "+ageText(f.GetAge())+" ago"), warn
	}
	if f.GetConflict() != "" {
		notes, note.colour = append(notes, "conflict: "+f.GetConflict()), bad
	}
	note.text = strings.Join(notes, "; ")
	return note
}

func printFile(p *printer, f *quoratev1.FileInfo) {
	rows := [][]cell{text("path", shownName(f.GetPath()))}
	if f.GetDirectory() {
		rows = append(rows, text("type", "directory"))
	} else {
		size := fmt.Sprint(f.GetSize())
		if f.GetSize() >= 1024 {
			size += " (" + sizeText(f.GetSize()) + ")"
		}
		rows = append(rows, text("type", "file"), text("size", size), text("modified", moment(f.GetModified())),
			text("version", f.GetVersion()), text("sha256", cmp.Or(f.GetSha256(), "not known")))
	}
	rows = append(rows, text("origins", strings.Join(f.GetOrigins(), ", ")))
	if note := fileNote(f); note.text != "" {
		rows = append(rows, text("note", note))
	}
	(&columns{}).write(p, rows)
}

func originState(state quoratev1.OriginState) cell {
	switch state {
	case quoratev1.OriginState_ORIGIN_STATE_HEALTHY:
		return cell{"healthy", good}
	case quoratev1.OriginState_ORIGIN_STATE_DEGRADED:
		return cell{"degraded", warn}
	case quoratev1.OriginState_ORIGIN_STATE_UNHEALTHY:
		return cell{"unhealthy", bad}
	case quoratev1.OriginState_ORIGIN_STATE_DISABLED:
		return cell{"disabled", faint}
	}
	return cell{"unknown", warn}
}

func latencyText(h *quoratev1.OriginHealth) string {
	if h.GetLatency() == nil {
		return ""
	}
	return fmt.Sprintf("%.1fms", h.GetLatency().AsDuration().Seconds()*1000)
}

func printRoute(p *printer, file string, route *quoratev1.RouteFileResponse) {
	if route.GetOrigin() == "" {
		p.line("no origin would serve %s", shownName(file))
	} else {
		p.line("%s is read from %s", shownName(file), singleLine(route.GetOrigin()))
	}
	rows := make([][]cell, 0, len(route.GetReplicas()))
	for _, r := range route.GetReplicas() {
		h, size := r.GetHealth(), ""
		if r.GetFile() != nil {
			size = fmt.Sprint(r.GetFile().GetSize())
		}
		rows = append(rows, text(h.GetOrigin(), originState(h.GetState()), r.GetPriority(), latencyText(h), size, moment(r.GetFile().GetModified()), r.GetWhy()))
	}
	p.table([]string{"ORIGIN", "STATE", "PRIORITY", "LATENCY", "SIZE", "MODIFIED", "WHY"}, rows)
}
