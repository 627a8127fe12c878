package enginetest

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Traced returns the context of a request whose span is being recorded.
func (p *Process) Traced() context.Context {
	ctx, _ := p.Recorded.Tracer.Tracer("test").Start(p.world.t.Context(), "request")
	return ctx
}

// Spans describes the spans that have ended, in their order, as "name{attribute=value ...}".
func (p *Process) Spans() string {
	var all []string
	for _, span := range p.Recorded.Spans() {
		var attributes []string
		for _, a := range span.Attributes {
			attributes = append(attributes, fmt.Sprintf("%s=%v", strings.TrimPrefix(string(a.Key), "nearside."), a.Value.AsInterface()))
		}
		slices.Sort(attributes)
		all = append(all, span.Name+"{"+strings.Join(attributes, " ")+"}")
	}
	return strings.Join(all, " ")
}
