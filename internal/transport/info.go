package transport

import "strings"

// InfoField finds a field in the reply of INFO or CLUSTER INFO.
func InfoField(info, name string) string {
	for line := range strings.Lines(info) {
		if field, value, _ := strings.Cut(strings.TrimSpace(line), ":"); field == name {
			return value
		}
	}
	return ""
}
