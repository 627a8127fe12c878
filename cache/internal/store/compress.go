package store

import (
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/go-nearside/nearside/internal/option"
)

// compressor compresses large payloads with Zstandard (RFC 8878). A frame flag marks them, so
// readers need no configuration.
type compressor struct {
	above  int64 // the size from which a payload is compressed, or Off
	limit  int64 // of a decompressed payload, in bytes
	writer func() *zstd.Encoder
	reader func() *zstd.Decoder
}

// smallestWindow is the minimum memory that a decoder needs, regardless of payload size.
const smallestWindow = 64 << 10

// newCompressor returns a compressor that rejects payloads larger than limit when decompressed. Its
// encoder and decoder are created on first use.
func newCompressor(above, limit int64) compressor {
	return compressor{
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

// compress compresses a payload if it is large enough and the result is smaller.
func (c *compressor) compress(payload []byte) (_ []byte, flags byte) {
	if c.above == option.Off || int64(len(payload)) < c.above {
		return payload, 0
	}
	compressed := c.writer().EncodeAll(payload, make([]byte, 0, len(payload)/2))
	if len(compressed) >= len(payload) {
		return payload, 0
	}
	return compressed, flagCompressed
}

// decompress returns the payload as the codec wrote it.
func (c *compressor) decompress(payload []byte, flags byte) ([]byte, error) {
	if flags&flagCompressed == 0 || len(payload) == 0 { // on an empty payload, the bit is flagNil
		return payload, nil
	}
	raw, err := c.reader().DecodeAll(payload, nil)
	if int64(len(raw)) > c.limit {
		return nil, zstd.ErrDecoderSizeExceeded
	}
	return raw, err
}
