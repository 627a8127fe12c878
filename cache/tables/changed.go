package tables

import (
	"context"
	"errors"
	"fmt"
	"reflect"

	"github.com/go-nearside/nearside/cache"
	"github.com/go-nearside/nearside/internal/guard"
)

// Changed invalidates the results that depend on a row. A service without a feed calls it after the commit of each insert,
// update and delete, including those that a foreign key cascades to:
//
//	set.Changed(ctx, "orders", "id", order.ID, "user_id", order.UserID)
//
// The arguments after the table are pairs of a column and its value, or a slice of values. If an update has changed a
// column, pass it twice, with its old and new value. A declared column that is not passed may have had any value, so all
// results that depend on it are invalidated. This process must have the declarations. Their name for the table may
// differ in case, quotes and schema, as "users" does from "public.users".
//
// It needs no error handling. If Redis is unavailable, the invalidation is retried. Malformed arguments are logged, and
// invalidate the whole table. Inside cache.InTx, it takes effect after the transaction.
func (s *Set) Changed(ctx context.Context, table string, columnsAndValues ...any) {
	rules := s.rulesOf(table)
	if len(rules) == 0 {
		s.warnOnce(fmt.Sprintf("Set.Changed names the table %.100q, which no wrapped function declares; check its spelling", table))
		return
	}
	if s.off {
		return
	}
	values, err := pairs(columnsAndValues)
	if err != nil {
		s.warnOnce(fmt.Sprintf("Set.Changed invalidates all of the table %q, because %v", table, err))
	}

	var tags []string
	for _, r := range rules {
		changed, passed := values[r.column]
		changed.unknown = changed.unknown || !passed
		tags = append(tags, r.tagsOfChange(changed)...)
	}
	s.countTags(rules[0].table, tags)
	err = s.client.InvalidateTags(context.WithoutCancel(ctx), tags...)
	if errors.Is(err, cache.ErrClosed) { // the client logs and retries other failures
		s.warnOnce("Set.Changed was called after Close, so other instances may serve stale results; stop the writers first")
	}
}

// rulesOf returns the rules of each spelling of a table.
func (s *Set) rulesOf(table string) (rules []*rule) {
	s.mu.Lock()
	all := s.rules
	s.mu.Unlock()
	for _, r := range all {
		if maybeSameTable(r.table, table) {
			rules = append(rules, r)
		}
	}
	return rules
}

// pairs returns the values of each column.
func pairs(columnsAndValues []any) (map[string]keys, error) {
	if len(columnsAndValues)%2 != 0 {
		return nil, errors.New("its last column has no value")
	}
	values := map[string]keys{}
	for i := 0; i < len(columnsAndValues); i += 2 {
		column, ok := columnsAndValues[i].(string)
		if !ok {
			return nil, fmt.Errorf("it got a %T in place of the name of a column", columnsAndValues[i])
		}
		k := values[column]
		guard.Run(func() error {
			k.add(reflect.ValueOf(columnsAndValues[i+1]))
			return nil
		}, func(panicked error) { k.unknown = k.unknown || panicked != nil })
		values[column] = k
	}
	return values, nil
}
