// Package manual tests the documentation's links and snippets, and generates the options reference.
package manual

//go:generate go test -run TestOptions_PageIsCurrent -update .
