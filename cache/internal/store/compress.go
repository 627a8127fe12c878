package store

import (
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/go-nearside/nearside/internal/option"
)

// Compressor compresses large payloads with Zstandard (RFC 8878). A frame flag marks them, so
// readers need no configuration.
type Compressor struct {
	above  int64 // the size from which a payload is packed; Off: none is
	limit  int64 // of an unpacked payload, in bytes
	writer func() *zstd.Encoder
	reader func() *zstd.Decoder
}

// smallestWindow is the minimum memory that a decoder needs, regardless of payload size.
const smallestWindow = 64 << 10

// NewCompressor returns a Compressor that rejects payloads larger than limit when decompressed. Its
// encoder and decoder are created on first use.
func NewCompressor(above, limit int64) Compressor {
	return Compressor{
		above: above, limit: limit,
		writer: sync.OnceValue(func() *zstd.Encoder {
			w, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(2))
			if err != nil {
				panic(err) // these options are valid
			}
			return w
		}),
		reader: sync.OnceValue(func() *zstd.Decoder {
			r, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(2), zstd.WithDecoderMaxMemory(uint64(max(limit, smallestWindow))))
			if err != nil {
				panic(err) // these options are valid
			}
			return r
		}),
	}
}

// Compress compresses a payload if it is large enough and the result is smaller.
func (c *Compressor) Compress(payload []byte, flags byte) ([]byte, byte) {
	if c.above == option.Off || int64(len(payload)) < c.above {
		return payload, flags
	}
	packed := c.writer().EncodeAll(payload, make([]byte, 0, len(payload)/2))
	if len(packed) >= len(payload) {
		return payload, flags
	}
	return packed, flags | FlagPacked
}

// Decompress returns the payload as the codec wrote it.
func (c *Compressor) Decompress(payload []byte, flags byte) ([]byte, error) {
	if flags&FlagPacked == 0 || len(payload) == 0 { // the same bit says that an empty one is nil
		return payload, nil
	}
	raw, err := c.reader().DecodeAll(payload, nil)
	if int64(len(raw)) > c.limit {
		return nil, zstd.ErrDecoderSizeExceeded
	}
	return raw, err
}

// PlainSize returns the length of the payload, or 0 if it is compressed.
func (f *Frame) PlainSize() int {
	if f.Flags&FlagPacked != 0 {
		return 0
	}
	return len(f.Payload)
}
