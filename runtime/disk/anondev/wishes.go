package anondev

import (
	"maps"
	"slices"
)

// maxWishTries bounds the free numbers that are occupied to reach those of a wish.
const maxWishTries = 256

// Wish asks the pool to keep the numbers of a container's tmpfs file systems from the next Reclaim until Yield. It
// replaces the container's earlier wish. Unlike Reserve it promises nothing: the kernel has chosen these numbers, and
// another mount may take them first.
func (p *Pool) Wish(id int, minors []uint32) {
	p.locked(func() {
		p.dropWish(id)
		for _, minor := range minors {
			p.wished[minor] = id
		}
		p.trim()
	})
}

// Yield frees the numbers of a wish, just before the file systems are created again.
func (p *Pool) Yield(id int) { p.Wish(id, nil) }

func (p *Pool) dropWish(id int) {
	maps.DeleteFunc(p.wished, func(_ uint32, owner int) bool { return owner == id })
}

// occupyWished occupies those numbers of a wish that are free.
func (p *Pool) occupyWished(id int) {
	var missing []uint32
	for minor, owner := range p.wished {
		if _, held := p.held[minor]; owner == id && !held {
			missing = append(missing, minor)
		}
	}
	if len(missing) == 0 {
		return
	}
	for range maxWishTries {
		if minor, err := p.take(); err != nil || minor >= slices.Max(missing) {
			return
		}
	}
}
