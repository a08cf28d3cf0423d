package nft

import (
	"bytes"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"
)

// read returns the content of a table in the kernel, without the elements of dynamic sets.
func (s *socket) read(t Table) (objects, error) {
	all := objects{}
	for _, step := range []struct {
		request uint16
		add     func(attributes)
	}{
		{unix.NFT_MSG_GETTABLE, all.addTable},
		{unix.NFT_MSG_GETCHAIN, all.addChain},
		{unix.NFT_MSG_GETRULE, all.addRule},
		{unix.NFT_MSG_GETSET, all.addSet},
		{unix.NFT_MSG_GETOBJ, all.addStateful},
		{unix.NFT_MSG_GETFLOWTABLE, all.addFlowtable},
	} {
		replies, err := s.get(t, step.request, unix.NLM_F_DUMP)
		for _, a := range replies {
			step.add(a)
		}
		if err != nil || len(all) == 0 {
			return all, err
		}
	}
	for k, o := range all {
		if k.kind != setKind || o.hasSetFlag(unix.NFT_SET_EVAL) {
			continue
		}
		replies, err := s.get(t, unix.NFT_MSG_GETSETELEM, unix.NLM_F_DUMP, text(unix.NFTA_SET_ELEM_LIST_SET, k.name))
		if err != nil {
			return nil, err
		}
		for _, a := range replies {
			all.addElements(k.name, a)
		}
	}
	return all, nil
}

func (all objects) addTable(a attributes) {
	var o object
	if a.number(unix.NFTA_TABLE_FLAGS)&unix.NFT_TABLE_F_DORMANT != 0 {
		o.flaw = dormant
	}
	all[key{kind: tableKind}] = o
}

func (all objects) addChain(a attributes) {
	if a.number(chainFlags)&chainBinding != 0 { // it is part of a rule
		return
	}
	var o object
	if hook := a.get(unix.NFTA_CHAIN_HOOK); hook != nil {
		o.definition = Chain{
			Type:     nftables.ChainType(a.text(unix.NFTA_CHAIN_TYPE)),
			Hook:     nftables.ChainHookRef(nftables.ChainHook(hook.number(unix.NFTA_HOOK_HOOKNUM))),
			Priority: nftables.ChainPriority(hook.number(unix.NFTA_HOOK_PRIORITY)),
		}.definition()
		if a.number(unix.NFTA_CHAIN_POLICY) != uint64(nftables.ChainPolicyAccept) {
			o.flaw = wrongPolicy
		}
	}
	all[key{kind: chainKind, name: a.text(unix.NFTA_CHAIN_NAME)}] = o
}

func (all objects) addRule(a attributes) {
	r := rule{expressions: a.get(unix.NFTA_RULE_EXPRESSIONS)}
	if data := a.get(unix.NFTA_RULE_USERDATA); len(data) > 2 && userdata.Type(data[0]) == tagType {
		r.tag = data[2:]
	}
	k := key{kind: chainKind, name: a.text(unix.NFTA_RULE_CHAIN)}
	if chain, has := all[k]; has {
		chain.rules = append(chain.rules, r)
		all[k] = chain
	}
}

func (all objects) addSet(a attributes) {
	if o := parseSet(a); !o.hasSetFlag(unix.NFT_SET_ANONYMOUS) { // an anonymous set is part of a rule
		all[key{kind: setKind, name: a.text(unix.NFTA_SET_NAME)}] = o
	}
}

func parseSet(a attributes) (o object) {
	compared := []uint16{
		unix.NFTA_SET_FLAGS, unix.NFTA_SET_KEY_TYPE, unix.NFTA_SET_KEY_LEN, unix.NFTA_SET_DATA_TYPE,
		unix.NFTA_SET_TIMEOUT,
	}
	o.definition = number64(unix.NFTA_SET_DESC, a.get(unix.NFTA_SET_DESC).number(unix.NFTA_SET_DESC_SIZE))
	for _, kind := range compared {
		o.definition = append(o.definition, number64(kind, a.number(kind))...)
	}
	details := []uint16{unix.NFTA_SET_DATA_LEN, unix.NFTA_SET_DESC, unix.NFTA_SET_USERDATA, unix.NFTA_SET_GC_INTERVAL}
	for _, kind := range slices.Concat(compared, details) {
		if data := a.get(kind); len(data) > 0 {
			o.creation = append(o.creation, attribute(kind, data)...)
		}
	}
	return o
}

func (all objects) addElements(set string, a attributes) {
	for _, e := range a.get(unix.NFTA_SET_ELEM_LIST_ELEMENTS).all() {
		k := key{
			kind: elementKind, name: set, element: string(e.get(unix.NFTA_SET_ELEM_KEY).get(unix.NFTA_DATA_VALUE)),
			variant: uint32(e.number(unix.NFTA_SET_ELEM_FLAGS)),
		}
		all[k] = object{definition: e.get(unix.NFTA_SET_ELEM_DATA)}
	}
}

func (all objects) addStateful(a attributes) {
	k := key{kind: statefulKind, name: a.text(unix.NFTA_OBJ_NAME), variant: uint32(a.number(unix.NFTA_OBJ_TYPE))}
	o := object{count: parseCount(a)}
	if bytes.Equal(a.get(objectUserdata), counterComment()) {
		o.flaw = wrongCount
	}
	all[k] = o
}

func (all objects) addFlowtable(a attributes) {
	all[key{kind: flowtableKind, name: a.text(nftables.NFTA_FLOWTABLE_NAME)}] = object{}
}
