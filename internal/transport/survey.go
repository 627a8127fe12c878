package transport

import (
	"context"
	"crypto/rand"
	_ "embed"
	"maps"
	"slices"
)

//go:embed survey.lua
var surveyLua string

var surveyScript = NewScript("survey", surveyLua).Repeatable()

// surveyKeys makes the chance of missing a second shard one in 2^23.
const surveyKeys = 24

// Sender sends commands in one round trip, like Client.Do.
type Sender = func(context.Context, ...*Command) error

// Report is the result of Survey.
type Report struct {
	RunIDs       []string // of the servers that scripts reached; nil if unknown
	Restrictions []Restriction
}

// Survey runs a script under many keys with the given prefix, and stores nothing. Unless channel is
// empty, it also publishes there.
func Survey(ctx context.Context, do Sender, prefix, channel string) (Report, error) {
	commands := make([]*Command, surveyKeys)
	for i := range commands {
		commands[i] = surveyScript.Command(ctx, prefix+rand.Text(), channel)
	}
	if err := do(ctx, commands...); err != nil {
		return Report{}, err
	}
	var report Report
	servers := map[string]bool{}
	add := func(r Restriction, found bool) {
		if found && !slices.Contains(report.Restrictions, r) {
			report.Restrictions = append(report.Restrictions, r)
		}
	}
	for _, c := range commands {
		reply, _ := c.StringSlice()
		if len(reply) != 4 {
			servers[""] = true
			continue
		}
		servers[reply[0]] = true
		add(NoScriptInfo, InfoWithheld(reply[1]))
		add(NoScriptTime, Restricted(reply[2]))
		add(NoScriptPublish, PublishSeparately(reply[3]))
	}
	if !servers[""] {
		report.RunIDs = slices.Collect(maps.Keys(servers))
	}
	return report, nil
}
