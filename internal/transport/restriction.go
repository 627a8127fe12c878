package transport

import (
	"strconv"
	"strings"
)

// Restriction describes a limit of the server.
type Restriction struct {
	Fatal                bool
	What, Effect, Remedy string
}

func (r Restriction) String() string { return r.What + ": " + r.Effect + ": " + r.Remedy }

// The known restrictions.
var (
	NoScriptTime = Restriction{true, "Redis does not allow TIME in scripts",
		"caches cannot use Redis, locks fail and rate limits use their fallback policy", "use a server or service tier that allows it"}
	NoScriptInfo = Restriction{false, "Redis does not allow INFO in scripts",
		"every reconnect counts as a failover, and a failover that keeps connections open can go unnoticed", "grant +info if possible; otherwise the TTL bounds staleness after such a failover"}
	NoScriptPublish = Restriction{false, "Redis does not let scripts publish to the bus",
		"messages follow in a second round trip, and are lost if the writer dies in between", "choose a Policy.LocalTTL that is acceptable in that case"}
	NoPubSub = Restriction{true, "the server or its proxy does not support pub/sub",
		"instances cannot notify each other", "connect to Redis directly, or set Config.Heartbeat to Off and use a short Policy.LocalTTL"}
	Sharded = Restriction{false, "the address leads to a sharding proxy",
		"each key is invalidated by a separate command", "make sure that the proxy honors {} hash tags and never moves keys between shards"}
	cannotPersist = Restriction{true, "Redis rejects writes because it failed to save to disk (MISCONF)",
		"caches cannot store or invalidate, locks fail and rate limits use their fallback policy",
		"check the Redis log and its free disk space, or turn off persistence if the server is only a cache"}
	TooOld = Restriction{true, "Redis is older than 7.0", "that version is unsupported, and streamfeed cannot run on it", "upgrade Redis"}
)

// Restricted reports whether an error message means that scripts may not run a command.
func Restricted(message string) bool {
	message = strings.ToLower(message)
	return strings.Contains(message, "not allowed from script") || strings.Contains(message, "command called from")
}

// InfoWithheld reports whether a script's error for INFO means NoScriptInfo. Test doubles such as
// miniredis fail differently, and never fail over.
func InfoWithheld(message string) bool { return Restricted(message) || denied(message) }

// PublishSeparately reports whether a script's error for PUBLISH means NoScriptPublish.
func PublishSeparately(message string) bool { return message != "" && !denied(message) }

func denied(message string) bool { return Classify(ScriptError(message)) == Denied }

// Diagnose returns the restriction that caused an error, if any.
func Diagnose(err error) (Restriction, bool) {
	if Classify(err) != Reply {
		return Restriction{}, false
	}
	switch message := strings.ToLower(err.Error()); {
	case strings.Contains(message, "misconf "):
		return cannotPersist, true
	case message == "err syntax error": // of SET with NX and GET
		return TooOld, true
	case strings.Contains(message, "subscribe") && (strings.Contains(message, "unknown command") || strings.Contains(message, "unsupported command")):
		return NoPubSub, true
	}
	return NoScriptTime, Restricted(err.Error()) // the scripts catch errors from INFO and PUBLISH
}

// Remedy returns advice for an error that needs an operator, or "". pkg is the package whose
// documentation lists the required permissions.
func Remedy(err error, pkg string) string {
	if r, ok := Diagnose(err); ok {
		return r.String()
	}
	return Classify(err).Remedy(pkg)
}

// IsTooOld reports whether the reply to INFO means TooOld.
func IsTooOld(info string) bool {
	text, _, _ := strings.Cut(InfoField(info, "redis_version"), ".")
	major, err := strconv.Atoi(text)
	return err == nil && major < 7
}
