package local

import "sync/atomic"

const generationSlots = 1 << 18

// Generations count the invalidations of a client's keys, by hash. They stop work in flight: a read or load
// that began under an older generation is neither shared nor stored. Keys share counters, so a collision can
// skip a fill. Stored entries do not depend on them; see Tier.Invalidate.
type Generations struct {
	slots   [generationSlots]atomic.Uint32
	changes atomic.Uint64
}

func (s *Generations) slot(hash uint64) *atomic.Uint32 { return &s.slots[hash>>40&(generationSlots-1)] }

// Current returns the generation of a key. It must be taken before Redis or the source is read.
func (s *Generations) Current(hash uint64) uint32 { return s.slot(hash).Load() }

// Bump advances the generation of a key and returns the new one.
func (s *Generations) Bump(hash uint64) uint32 {
	generation := s.slot(hash).Add(1)
	s.changes.Add(1)
	return generation
}

// Changes counts the calls of Bump. It must be read before the generations that it stands for.
func (s *Generations) Changes() uint64 { return s.changes.Load() }
