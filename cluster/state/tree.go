package state

import iradix "github.com/hashicorp/go-immutable-radix"

// tree is a persistent sorted map: a change does not affect earlier copies. Between begin and end, changes modify
// unshared nodes in place, and copies taken meanwhile are invalid.
//
// It has few generic methods, and uses the radix tree without type parameters. Go 1.26 compiles the methods of every
// generic type within State again in each package that uses State. With version 2 of the library, that was 11 MB of
// code in each of them; see findings/radix-compiled-in-every-importer.sh.
type tree[V any] struct{ untypedTree }

func newTree[V any]() tree[V] { return tree[V]{untypedTree{committed: iradix.New()}} }

func (t *tree[V]) get(key []byte) (V, bool) {
	value, found := t.root().Get(key)
	typed, _ := value.(V)
	return typed, found
}

func (t *tree[V]) put(key []byte, v V) { t.insert(key, v) }

// walk visits the entries whose keys begin with prefix, in order, until visit returns true.
func (t *tree[V]) walk(prefix []byte, visit func(key []byte, v V) (stop bool)) {
	t.root().WalkPrefix(prefix, func(key []byte, value any) bool { return visit(key, value.(V)) })
}

// toMap returns nil for an empty tree.
func toMap[V any](t *tree[V]) map[string]V {
	if t.len() == 0 {
		return nil
	}
	m := make(map[string]V, t.len())
	t.walk(nil, func(key []byte, v V) bool {
		m[string(key)] = v
		return false
	})
	return m
}

func treeOf[V any](m map[string]V) tree[V] {
	t := newTree[V]()
	t.begin()
	for key, v := range m {
		t.put([]byte(key), v)
	}
	t.end()
	return t
}

// untypedTree is the part of tree that does not depend on the type of the values.
type untypedTree struct {
	committed *iradix.Tree
	txn       *iradix.Txn // nil outside begin and end
}

func (t *untypedTree) begin() { t.txn = t.committed.Txn() }

func (t *untypedTree) end() {
	t.committed = t.txn.CommitOnly()
	t.txn = nil
}

// len does not count the changes since begin.
func (t *untypedTree) len() int { return t.committed.Len() }

func (t *untypedTree) root() *iradix.Node {
	if t.txn != nil {
		return t.txn.Root()
	}
	return t.committed.Root()
}

func (t *untypedTree) insert(key []byte, value any) {
	if t.txn != nil {
		t.txn.Insert(key, value)
		return
	}
	t.committed, _, _ = t.committed.Insert(key, value)
}

func (t *untypedTree) drop(key []byte) {
	if t.txn != nil {
		t.txn.Delete(key)
		return
	}
	t.committed, _, _ = t.committed.Delete(key)
}
