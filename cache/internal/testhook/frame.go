package testhook

import "github.com/go-nearside/nearside/cache/internal/frame"

// Frame is a frame whose times are plain microseconds, like those of the command TIME.
type Frame struct {
	frame.Frame
	LoadedAt, FreshUntil, Expires int64
}

// ParseFrame parses the content of a Redis key.
func ParseFrame(raw string) (Frame, error) {
	var f frame.Frame
	err := f.Parse(raw)
	return Frame{f, int64(f.LoadedAt), int64(f.FreshUntil), int64(f.Expires)}, err
}
