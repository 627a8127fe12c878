package frame

import "github.com/go-nearside/nearside/internal/servertime"

// This file has what concerns only releases up to v0.4.0.

// offOriginalFill is the offset of the fill id in an Original frame.
const offOriginalFill = 40

// parseShort parses the fields that have other offsets in a short header.
func (f *Frame) parseShort(raw string) {
	f.Short = true
	f.Version = f.CompanionOf
	f.CompanionOf = 0
	f.Original = f.Fill == 0 && f.Version == 0 && f.Epoch == 0
	if !f.Original {
		return
	}

	f.Shape = Shape{}
	if f.Kind == KindLease {
		f.Fill = f.Lease.FillID()
	} else {
		f.Fill = number(raw[offOriginalFill : offOriginalFill+8])
	}
}

// Signature tells the frames in formats 1 to 3 from those of the releases that know no later format, and passes on when such
// a release was last seen. It is in a field that they leave zero, and looks like a time in 1970 to them: the lease expiry of
// an entry without a lease, or "expires" of a lease frame.
type Signature int64

const (
	// Unsigned is the signature in the frames of those releases.
	Unsigned Signature = 0
	// NoOlderRelease means that none of them has been seen. Higher signatures are times in seconds.
	NoOlderRelease Signature = 1

	maxSignature Signature = 1 << 40
)

// SignatureOf returns the signature for an older release that was last seen at a time, or never if that is 0.
func SignatureOf(seen servertime.Server) Signature { return max(NoOlderRelease, Signature(seen/1e6)) }

// Seen returns the time in a signature, or 0 if it has none.
func (s Signature) Seen() servertime.Server {
	if s <= NoOlderRelease || s >= maxSignature {
		return 0
	}
	return servertime.Server(s * 1e6)
}

// Signature returns the signature of a frame. For an entry that is leased, the result is meaningless.
func (f *Frame) Signature() Signature { return Signature(*f.signatureField()) }

// Sign sets the signature of a frame whose kind is set.
func (f *Frame) Sign(s Signature) { *f.signatureField() = servertime.Server(s) }

func (f *Frame) signatureField() *servertime.Server {
	if f.Kind == KindLease {
		return &f.Expires
	}
	return &f.LeaseExpiry
}
