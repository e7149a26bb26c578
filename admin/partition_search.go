package admin

import (
	"cmp"
	"strings"

	quoratev1 "quorate/proto/quorate/v1"
)

// searchParams are the arguments that choose among migrations. The flags of the command line have the same names.
var searchParams = []string{"contains", "placement", "phase"}

var searchedPhases = map[string]quoratev1.PartitionPhase{
	"":         quoratev1.PartitionPhase_PARTITION_PHASE_UNSPECIFIED,
	"draining": quoratev1.PartitionPhase_PARTITION_PHASE_DRAINING,
	"cutover":  quoratev1.PartitionPhase_PARTITION_PHASE_CUTOVER,
}

// migrationSearch is what the arguments ask for, but for the placement, which holds for partitions too.
func migrationSearch(a arguments, size uint32) (*quoratev1.MigrationSearch, error) {
	phase, ok := searchedPhases[a["phase"]]
	if !ok {
		return nil, invalid("phase", "must be draining or cutover")
	}
	skip, err := skipped(a)
	return &quoratev1.MigrationSearch{Contains: searchText(a["contains"]), Phase: phase, Skip: uint32(skip), Size: size}, err
}

// searchText is what somebody looks for, as ids are written. A phone begins it with a capital and ends it with a space.
func searchText(typed string) string { return strings.ToLower(strings.TrimSpace(typed)) }

// searched says that not all migrations are asked for.
func searched(a arguments) bool { return cmp.Or(a["contains"], a["placement"], a["phase"]) != "" }

// searchForm is nil where there is nothing to search.
func (r *partitionReader) searchForm() *partitionFilter {
	if r.found.GetMigrationCount() == 0 && !searched(r.arguments) {
		return nil
	}
	return &partitionFilter{Path: root + partitionPath, Given: r.arguments, Active: searched(r.arguments)}
}

// migrationList is a page of the migrations that were found.
type migrationList struct {
	pager
	Migrations        []*migrationView
	Found, InCutover  uint64
	Searched, Changes bool
	// AbortAll leads to aborting all that were found; nil if whoever asks may not.
	AbortAll *action
}

func (r *partitionReader) migrations(search *quoratev1.MigrationSearch) migrationList {
	list := migrationList{Found: r.found.GetFoundMigrations(), InCutover: r.found.GetFoundInCutover(), Searched: searched(r.arguments)}
	list.pager = r.countedPager(partitionPath, "migrations", int(search.GetSkip()), len(r.found.GetMigrations()), int(list.Found))
	for i, p := range r.found.GetMigrations() {
		v := r.migration(p)
		if v.Abort != nil {
			v.Pick = pickParam(i)
		}
		list.Changes = list.Changes || v.Next != nil
		list.Migrations = append(list.Migrations, v)
	}
	if r.may(quoratev1.PartitionService_AbortMigration_FullMethodName) {
		a := arguments{allParam: "on"}
		for _, name := range searchParams {
			if value := r.arguments[name]; value != "" {
				a[name] = value
			}
		}
		list.AbortAll = &action{ID: "abort-found", Path: root + abortManyPath + "?" + a.query(""), Label: "Abort all " + count(list.Found) + "…", Danger: true}
	}
	return list
}
