package taskinfo

import "fmt"

// PeerPID returns the number that the peer of a unix socket has or had in a pid namespace, such as "pid:[4026531836]".
// Fd is a descriptor of this process. It returns 0 if the peer has no such number, or if that cannot be read.
func (r *Reader) PeerPID(fd int, namespace string) int {
	const maxLevel = 32 // MAX_PID_NS_LEVEL
	v := r.View()
	pid := v.Follow(v.Socket(fd), "sock.sk_peer_pid")
	numbers := pid + v.lastArray("pid", "numbers")
	for level := range min(v.Follow(pid, "pid.level"), maxLevel) + 1 {
		number := numbers + level*v.Size("upid")
		if fmt.Sprintf("pid:[%d]", v.Follow(number, "upid.ns", "pid_namespace.ns.inum")) == namespace {
			return int(v.Follow(number, "upid.nr"))
		}
	}
	return 0
}

// LogGroup returns the struct nfulnl_instance of an NFLOG group in the network namespace at the address net. The group
// must be bound to the netlink port.
//
// The namespace keeps the data of all its modules in one array. Only a private variable has the index, so each element
// is tried.
func (v *View) LogGroup(net uint64, group uint16, port uint32) Object {
	const pointerSize, maxModules, maxChain = 8, 1 << 10, 1 << 12
	v.UseModule("nfnetlink_log")
	modules := v.Follow(net, "net.gen")
	count := min(v.Follow(modules, "net_generic.s.len"), maxModules)
	table := v.Offset("nfnl_log_net.instance_table")
	bucket := uint64(group) * pointerSize % max(v.Size("nfnl_log_net.instance_table"), 1)
	for i := uint64(0); i < count && v.Err == nil; i++ {
		try := &View{m: v.m, module: v.module}
		at := try.pointer(try.pointer(modules+i*pointerSize) + table + bucket)
		for range maxChain {
			instance := try.Load("nfulnl_instance", at)
			if try.Err != nil || instance.Get("nfulnl_instance.net") != net {
				break
			}
			hasPort := instance.Get("nfulnl_instance.peer_portid") == uint64(port)
			if hasPort && instance.Get("nfulnl_instance.group_num") == uint64(group) {
				return Object{v, instance.bytes}
			}
			at = instance.Get("nfulnl_instance.hlist.next")
		}
	}
	v.Fail(fmt.Errorf("the kernel's structure of NFLOG group %d was not found", group))
	return Object{v: v}
}
