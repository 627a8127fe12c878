package option

import (
	"regexp"
	"strings"
)

var (
	// password matches "user:password@host" in a URL or alone, a URL with only a name, which redis-cli takes for a password,
	// and the parameters of a URL or connection string that can hold one.
	password = regexp.MustCompile(`(?is):.*(@|%40)|[?&,;]\s*(password|pwd|auth)=`)
	// sshScheme begins an address that only a dialer or a hook of the application can be meant for.
	sshScheme = regexp.MustCompile(`(?i)^(\w+\+)?ssh(\+\w+)?://`)
)

// HasPassword reports whether an address may contain a password. The user of an SSH URL is not one.
func HasPassword(address string) bool {
	return password.MatchString(strings.TrimPrefix(address, sshScheme.FindString(address)))
}
