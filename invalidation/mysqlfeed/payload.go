package mysqlfeed

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"

	protocol "github.com/go-mysql-org/go-mysql/mysql"
	"github.com/go-mysql-org/go-mysql/replication"
	"github.com/klauspost/compress/zstd"
)

// payload handles the events of a compressed transaction one at a time. go-mysql would hold all of them in memory.
func (r *reader) payload(ctx context.Context, body []byte) error {
	events, err := r.decompress(body)
	for err == nil {
		var header replication.EventHeader
		var data []byte
		data, err = r.nextEvent(events, &header)
		if err == nil {
			if err := r.add(ctx, &header, data); err != nil {
				return err
			}
		}
	}
	if err != io.EOF {
		r.open().batch.All("a compressed transaction cannot be decoded: " + err.Error())
	}
	return r.commit(ctx)
}

// decompress skips the fields of a payload, each a type, a length and a value, and returns its events.
func (r *reader) decompress(body []byte) (io.Reader, error) {
	compression := uint64(replication.ZSTD)
	for len(body) > 1 && body[0] != replication.OTW_PAYLOAD_HEADER_END_MARK {
		kind := body[0]
		size := int(body[1])
		if size > 9 || 2+size > len(body) {
			return nil, errors.New("its header is malformed")
		}
		if kind == replication.OTW_PAYLOAD_COMPRESSION_TYPE_FIELD {
			compression, _, _ = protocol.LengthEncodedInt(append(bytes.Clone(body[2:2+size]), make([]byte, 9)...))
		}
		body = body[2+size:]
	}
	if len(body) == 0 {
		return nil, io.ErrUnexpectedEOF
	}
	events := bytes.NewReader(body[1:])
	if compression == replication.NONE {
		return events, nil
	}
	if r.zstd == nil {
		var err error
		r.zstd, err = zstd.NewReader(nil, zstd.WithDecoderConcurrency(1)) // starts no goroutine
		if err != nil {
			return nil, err
		}
	}
	return r.zstd, r.zstd.Reset(events)
}

// nextEvent reads one event of a payload. These have no checksum, so it adds room for one if the parser expects it.
func (r *reader) nextEvent(events io.Reader, header *replication.EventHeader) ([]byte, error) {
	var data bytes.Buffer
	if n, err := io.CopyN(&data, events, replication.EventHeaderSize); err != nil && n > 0 {
		return nil, io.ErrUnexpectedEOF
	} else if err != nil {
		return nil, err
	}
	if err := header.Decode(data.Bytes()); err != nil {
		return nil, err
	}
	if _, err := io.CopyN(&data, events, int64(header.EventSize)-replication.EventHeaderSize); err != nil {
		return nil, errors.Join(io.ErrUnexpectedEOF, err)
	}
	if r.checksums {
		data.Write(make([]byte, replication.BinlogChecksumLength))
		const sizeOffset = 9
		binary.LittleEndian.PutUint32(data.Bytes()[sizeOffset:], uint32(data.Len()))
	}
	return data.Bytes(), nil
}
