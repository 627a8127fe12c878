package store

import (
	"sync"

	"github.com/klauspost/compress/zstd"

	"github.com/go-nearside/nearside/cache/internal/frame"
	"github.com/go-nearside/nearside/internal/option"
)

// compressor compresses large payloads with Zstandard (RFC 8878). A frame flag marks them, so
// readers need no configuration.
type compressor struct {
	above int64 // the size from which a payload is compressed, or Off
	*zstdPools
}

// zstdPools holds the encoders and decoders of a client. One can take megabytes, so its caches share them, and the
// garbage collector frees idle ones. They are not global, because their channels must stay in one testing/synctest
// bubble. The zero value is ready to use.
type zstdPools struct{ encoders, decoders sync.Pool }

// maxPayloadBytes is the highest Policy.MaxValueBytes with which a payload can have been stored.
const maxPayloadBytes = 512 << 20

func (c *compressor) encoder() *zstd.Encoder {
	if w, ok := c.encoders.Get().(*zstd.Encoder); ok {
		return w
	}
	w, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		panic(err) // these options are valid
	}
	return w
}

func (c *compressor) decoder() *zstd.Decoder {
	if r, ok := c.decoders.Get().(*zstd.Decoder); ok {
		return r
	}
	r, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxPayloadBytes))
	if err != nil {
		panic(err) // these options are valid
	}
	return r
}

// compress compresses a payload if it is large enough and the result is smaller.
func (c *compressor) compress(payload []byte) (_ []byte, flags byte) {
	if c.above == option.Off || int64(len(payload)) < c.above {
		return payload, 0
	}
	w := c.encoder()
	defer c.encoders.Put(w)
	compressed := w.EncodeAll(payload, make([]byte, 0, len(payload)/2))
	if len(compressed) >= len(payload) {
		return payload, 0
	}
	return compressed, frame.FlagCompressed
}

// decompress returns the payload as the codec wrote it.
func (c *compressor) decompress(payload []byte, flags byte) ([]byte, error) {
	if flags&frame.FlagCompressed == 0 || len(payload) == 0 { // on an empty payload, the bit is frame.FlagNil
		return payload, nil
	}
	r := c.decoder()
	defer c.decoders.Put(r)
	return r.DecodeAll(payload, nil)
}
