package pgfeed

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// table is a table named by a rule, including its partitions or inheritance children.
type table struct {
	asked       string // its name in the rule
	oid         uint32
	oids        map[uint32]bool // also of its parts
	partitioned bool
	identity    []string // the columns whose old values every partition logs
	family      []catalogRow

	published bool
	missing   []string // quoted names to add to the publication

	// state changes with DDL that alters rows without row events. It is stored in the checkpoint as
	// "shape:member,member,...". A member is "oid file t" for a partition whose rows have all been in
	// the WAL, and otherwise ends in "f".
	state string
}

func newTable(name string, family []catalogRow) table {
	root := family[0]
	t := table{asked: name, family: family, oid: root.OID, oids: map[uint32]bool{}, partitioned: root.Kind == partitionedTable}
	var members []string
	leaves := 0
	for _, r := range family {
		t.oids[r.OID] = true
		if !r.Partition && r.inWAL() && r.Membership == 0 && !r.AllTables {
			t.missing = append(t.missing, r.quoted())
		}
		neverTruncated := r.File == r.OID || r.File == 0 // TRUNCATE replaces the file
		switch {
		case r.Root:
			members = append(members, fmt.Sprint(r.OID, r.File, " f"))
		case r.BornPartition && r.inWAL() && neverTruncated:
			members = append(members, fmt.Sprint(r.OID, r.File, " t"))
		default:
			members = append(members, fmt.Sprintf("%d %d %s %d f", r.OID, r.File, r.Attached, r.Membership))
		}
		if r.Partition && r.Kind == ordinaryTable && r.Logged {
			leaves++
			if leaves == 1 {
				t.identity = r.Identity
			}
			t.identity = intersect(t.identity, r.Identity)
		}
	}
	slices.Sort(t.identity)
	// A change of identity ends the session, which discards the descriptions of partitions.
	if t.partitioned {
		members = append(members, fmt.Sprintf("%x f", sha256.Sum256(fmt.Appendf(nil, "%q", t.identity))))
	}
	t.published = root.AllOperations && len(t.missing) == 0
	t.state = root.Shape + ":" + strings.Join(members, ",")
	return t
}

// leads reports whether all changes between two states of a table are in the WAL, which is the case
// if at most new partitions were created.
func leads(from, to string) bool {
	oldShape, before, _ := strings.Cut(from, ":")
	newShape, after, _ := strings.Cut(to, ":")
	removed := map[string]bool{}
	for member := range strings.SplitSeq(before, ",") {
		removed[member] = true
	}
	for member := range strings.SplitSeq(after, ",") {
		if _, known := removed[member]; !known && !strings.HasSuffix(member, " t") {
			return false
		}
		removed[member] = false
	}
	return oldShape == newShape && !slices.Contains(slices.Collect(maps.Values(removed)), true)
}

type tables []table

// containing returns the tables that a relation is part of.
func (ts tables) containing(oid uint32) (found tables) {
	for _, t := range ts {
		if t.oids[oid] {
			found = append(found, t)
		}
	}
	return found
}

// states returns the state of each table by name.
func (ts tables) states() map[string]string {
	all := make(map[string]string, len(ts))
	for _, t := range ts {
		all[t.asked] = t.state
	}
	return all
}

// leadsTo reports whether a session can continue after the tables have changed to others.
func (ts tables) leadsTo(others tables) bool {
	return slices.EqualFunc(ts, others, func(t, other table) bool {
		return t.asked == other.asked && leads(t.state, other.state)
	})
}

// split returns the published tables and the others.
func (ts tables) split() (published, rest tables) {
	for _, t := range ts {
		if t.published {
			published = append(published, t)
		} else {
			rest = append(rest, t)
		}
	}
	return published, rest
}
