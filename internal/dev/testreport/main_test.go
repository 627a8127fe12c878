package main

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
)

func TestCondense_ShowsOnlyWhatFailed(t *testing.T) {
	output := func(test, text string) event { return event{Action: "output", Package: "p", Test: test, Output: text} }
	end := func(action, test string) event { return event{Action: action, Package: "p", Test: test, Elapsed: 1.5} }
	for name, c := range map[string]struct {
		events     []event
		out, times string
		err        error
	}{
		"success": {
			events: []event{output("TestA", "a log\n"), end("pass", "TestA/sub"), end("pass", "TestA"), output("", "PASS\n"), output("", "ok  p\n"), end("pass", "")},
			out:    "ok  p\n", times: "1.5 p TestA\n",
		},
		"failure": {
			events: []event{output("TestA", "a log\n"), end("pass", "TestA"), output("TestB", "=== RUN TestB\n"), output("TestB", "wrong\n"), end("fail", "TestB"), end("fail", "")},
			out:    "wrong\n", times: "1.5 p TestA\n1.5 p TestB\n", err: errFailed,
		},
		"timeout": {
			events: []event{output("TestA", "panic: test timed out\n"), end("fail", "")},
			out:    "panic: test timed out\n", err: errFailed,
		},
		"leak after the tests": {
			events: []event{end("pass", "TestA"), output("", "goroutines left behind\n"), end("fail", "")},
			out:    "goroutines left behind\n", times: "1.5 p TestA\n", err: errFailed,
		},
		"build error": {
			events: []event{{Action: "build-output", Output: "undefined: x\n"}, end("fail", "")},
			out:    "undefined: x\n", err: errFailed,
		},
		"all skipped": {
			events: []event{end("skip", "TestA"), output("", "ok  p\n"), end("pass", "")},
			out:    "ok  p\n", times: "1.5 p TestA\n", err: errNoTest,
		},
		"no input": {err: errNoTest},
	} {
		t.Run(name, func(t *testing.T) {
			var in, out, times strings.Builder
			for _, e := range c.events {
				if err := json.NewEncoder(&in).Encode(e); err != nil {
					t.Fatal(err)
				}
			}
			err := condense(strings.NewReader(in.String()), &out, &times)
			if !errors.Is(err, c.err) || out.String() != c.out || times.String() != c.times {
				t.Errorf("got %q, %q, %v; want %q, %q, %v", &out, &times, err, c.out, c.times, c.err)
			}
		})
	}
}
