package doctor

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// features tests the kernel features that the agent uses. Without root it skips the tests that need root.
func features(c Config) map[Feature]string {
	fs := map[Feature]string{
		CgroupNamespace: namespace("cgroup"), TimeNamespace: namespace("time"), UserNamespace: namespace("user"),
		MovePages: reason(movePages()),
		PidFD:     reason(pidfd()), Userfault: reason(userfaultfd()), SoftDirty: reason(softDirty()),
	}
	fs[WriteProtection] = reason(writeProtection())
	if os.Geteuid() != 0 {
		return fs
	}
	ids, err := userNamespace()
	fs[UserNamespace] = reason(err)
	fs[FUSE] = reason(fuse())
	dir := existingAncestor(c.DataDir)
	if err == nil {
		defer ids.Close()
		fs[IDMap] = reason(idmapped(dir, ids))
	}
	fs[Overlay] = reason(overlay(dir))
	for feature, err := range networkFeatures(c.NAT) {
		fs[feature] = reason(err)
	}
	return fs
}

func namespace(kind string) string {
	if _, err := os.Stat("/proc/self/ns/" + kind); err != nil {
		return "not supported by this kernel"
	}
	return ""
}

func fuse() error {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

func pidfd() error {
	fd, err := unix.PidfdOpen(os.Getpid(), 0)
	if err == nil {
		unix.Close(fd)
	}
	return err
}

func userfaultfd() error {
	fd, _, errno := unix.Syscall(unix.SYS_USERFAULTFD, unix.O_CLOEXEC|1 /* UFFD_USER_MODE_ONLY */, 0, 0)
	if errno != 0 {
		return errno
	}
	return unix.Close(int(fd))
}

// softDirty checks the soft-dirty bit of a page that it has just written. A kernel without the feature never sets it.
func softDirty() error {
	page, err := unix.Mmap(-1, 0, os.Getpagesize(), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	if err != nil {
		return err
	}
	defer unix.Munmap(page) //nolint:errcheck // it was mapped
	page[0] = 1
	f, err := os.Open("/proc/self/pagemap")
	if err != nil {
		return err
	}
	defer f.Close()
	var entry [8]byte
	at := uintptr(unsafe.Pointer(&page[0])) / uintptr(os.Getpagesize())
	if _, err := f.ReadAt(entry[:], int64(at)*8); err != nil {
		return err
	}
	if binary.NativeEndian.Uint64(entry[:])&(1<<55) == 0 {
		return errors.New("not supported by this kernel")
	}
	return nil
}

// userNamespace creates a user namespace with IDs outside the range of any container.
func userNamespace() (*os.File, error) {
	wait, hold, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer wait.Close()
	ids := []syscall.SysProcIDMap{{ContainerID: 0, HostID: 1 << 30, Size: 65536}}
	child := exec.Command("cat") // exits when hold is closed
	child.Stdin = wait
	child.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWUSER, UidMappings: ids, GidMappings: ids}
	if err := child.Start(); err != nil {
		hold.Close()
		return nil, fmt.Errorf("cannot create one: %w", err)
	}
	ns, err := os.Open(fmt.Sprintf("/proc/%d/ns/user", child.Process.Pid))
	hold.Close()
	_ = child.Wait()
	return ns, err
}

// idmapped clones a directory's mount and maps its IDs. The clone is never attached.
func idmapped(dir string, ids *os.File) error {
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(tree)
	attr := unix.MountAttr{Attr_set: unix.MOUNT_ATTR_IDMAP, Userns_fd: uint64(ids.Fd())}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH, &attr); err != nil {
		return fmt.Errorf("not supported on the file system of %s (%w)", dir, err)
	}
	return nil
}

// overlay creates a detached overlay mount of empty directories with the agent's options.
func overlay(dir string) (err error) {
	top, err := os.MkdirTemp(dir, ".vzcluster-doctor-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(top)) }()
	options := map[string]string{"lowerdir": "lower", "upperdir": "upper", "workdir": "work"}
	for key, name := range options {
		options[key] = filepath.Join(top, name)
		if err := os.Mkdir(options[key], 0o700); err != nil {
			return err
		}
	}
	options["index"] = "on"
	options["nfs_export"] = "on"
	options["redirect_dir"] = "on"
	fs, err := unix.Fsopen("overlay", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return err
	}
	defer unix.Close(fs)
	for key, value := range options {
		if err := unix.FsconfigSetString(fs, key, value); err != nil {
			return fmt.Errorf("option %s: %w", key, err)
		}
	}
	if err := unix.FsconfigCreate(fs); err != nil {
		return fmt.Errorf("not supported on the file system of %s (%w)", dir, err)
	}
	mount, err := unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return unix.Close(mount)
}

// existingAncestor returns dir or its nearest ancestor that exists.
func existingAncestor(dir string) string {
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && info.IsDir() {
			break
		}
	}
	return dir
}

// networkFeatures tests links and firewall rules in a temporary network namespace.
func networkFeatures(nat bool) map[Feature]error {
	done := make(chan map[Feature]error)
	go tryNetwork(nat, done)
	return <-done
}

// tryNetwork leaves its thread locked, so that the thread and the namespace exit with the goroutine. It must not use
// the main thread: Go never terminates that one, and /proc/self would show its namespace.
func tryNetwork(nat bool, done chan<- map[Feature]error) {
	runtime.LockOSThread()
	if unix.Gettid() == unix.Getpid() {
		another := make(chan map[Feature]error)
		go tryNetwork(nat, another) // runs on another thread, because this goroutine holds the main one
		found := <-another
		runtime.UnlockOSThread()
		done <- found
		return
	}
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		err = fmt.Errorf("cannot create a network namespace: %w", err)
		done <- map[Feature]error{Bridge: err, Veth: err, NFTables: err}
		return
	}
	found := map[Feature]error{Bridge: tryBridge(), Veth: tryVeth(), NFTables: tryGuard()}
	found[TrafficFilter] = tryTrafficFilter()
	if nat {
		found[NAT] = tryNAT()
	}
	done <- found
}

func tryBridge() error {
	return netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "vzdoctor0"}})
}

func tryVeth() error {
	return netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "vzdoctor1"}, PeerName: "vzdoctor2"})
}

// tryTrafficFilter attaches a filter like the fence to the loopback interface of the temporary namespace.
func tryTrafficFilter() error {
	link, err := netlink.LinkByName("lo")
	if err != nil {
		return err
	}
	index := link.Attrs().Index
	qdisc := netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}
	if err := netlink.QdiscAdd(&netlink.Clsact{QdiscAttrs: qdisc}); err != nil {
		return fmt.Errorf("cannot add a clsact qdisc, which needs sch_ingress: %w", err)
	}
	program, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{
		asm.FnKtimeGetBootNs.Call(), asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_UNSPEC)), asm.Return(),
	}})
	if err != nil {
		return fmt.Errorf("cannot load a BPF program: %w", err)
	}
	defer program.Close()
	filter := netlink.FilterAttrs{
		LinkIndex: index, Parent: netlink.HANDLE_MIN_INGRESS, Handle: 1, Priority: 1, Protocol: unix.ETH_P_ALL,
	}
	if err := netlink.FilterAdd(&netlink.BpfFilter{
		FilterAttrs: filter, Fd: program.FD(), Name: "vzdoctor", DirectAction: true,
	}); err != nil {
		return fmt.Errorf("cannot add a BPF filter, which needs cls_bpf: %w", err)
	}
	return nil
}

// tryGuard adds a rule like those of the anti-spoofing filter: a map from ports to verdicts in the bridge family.
func tryGuard() error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	t := c.AddTable(&nftables.Table{Family: nftables.TableFamilyBridge, Name: "vzdoctor"})
	ports := &nftables.Set{
		Table: t, Name: "ports", IsMap: true, KeyType: nftables.TypeIFName, DataType: nftables.TypeVerdict,
	}
	if err := c.AddSet(ports, nil); err != nil {
		return err
	}
	first := nftables.ChainPriority(-300)
	ch := c.AddChain(&nftables.Chain{
		Name: "prerouting", Table: t, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookPrerouting,
		Priority: &first,
	})
	c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: []expr.Any{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Lookup{SourceRegister: 1, DestRegister: 0, IsDestRegSet: true, SetName: ports.Name},
	}})
	return c.Flush()
}

func tryNAT() error {
	c, err := nftables.New()
	if err != nil {
		return err
	}
	t := c.AddTable(&nftables.Table{Family: nftables.TableFamilyIPv4, Name: "vzdoctor"})
	ch := c.AddChain(&nftables.Chain{
		Name: "postrouting", Table: t, Type: nftables.ChainTypeNAT,
		Hooknum: nftables.ChainHookPostrouting, Priority: nftables.ChainPriorityNATSource,
	})
	c.AddRule(&nftables.Rule{Table: t, Chain: ch, Exprs: []expr.Any{&expr.Masq{}}})
	return c.Flush()
}
