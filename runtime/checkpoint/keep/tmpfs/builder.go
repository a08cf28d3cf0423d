package tmpfs

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
	"github.com/vzcluster/vzcluster/runtime/sys/proc"
	"github.com/vzcluster/vzcluster/runtime/sys/wait"
)

// Builder creates the file systems of one restore, and the user namespace that owns them.
//
// The work is done by a process, because the kernel charges memory to the process that writes it, and gives a file
// system to the user namespace of its creator. That process is the container's root user, and sees no file of the host.
type Builder struct {
	images   string
	claims   int // that it has made
	process  *exec.Cmd
	requests io.WriteCloser
	replies  io.Reader
	answers  *os.File // see answerClaim
	devices  runtime.TmpfsDevices
	failure  bytes.Buffer // what the process has printed
	passes   int          // that it has executed
	mounts   []builtMount // after the latest pass
	taken    []int        // descriptors for CRIU
}

// builtMount is a part of the builder's reply.
type builtMount struct{ Device, FD uint32 }

// StartBuilder starts a builder. Criu is the path of that program, and procs is the cgroup.procs file of the
// container's memory cgroup.
func StartBuilder(criu, images string, ct runtime.Checkpoint, procs string) (*Builder, error) {
	theirs, answers, err := os.Pipe()
	if err != nil {
		return nil, fmt.Errorf("failed to start criu: %w", err)
	}
	defer theirs.Close()
	b := &Builder{images: images, answers: answers, devices: ct.Devices}
	b.process = exec.Command(criu, "vz-tmpfs", strconv.Itoa(int(ct.UID)))
	b.process.ExtraFiles = []*os.File{theirs}
	b.process.Env = []string{}
	b.process.Stderr = &b.failure
	if b.requests, err = b.process.StdinPipe(); err == nil {
		b.replies, err = b.process.StdoutPipe()
	}
	if err == nil {
		err = b.process.Start()
	}
	if err != nil {
		answers.Close()
		return nil, fmt.Errorf("failed to start criu: %w", err)
	}
	if err := b.confine(ct.UID, procs); err != nil {
		return nil, b.fail(err)
	}
	return b, nil
}

func (b *Builder) confine(uid uint32, procs string) error {
	if err := b.readReply(); err != nil { // the user namespace exists
		return err
	}
	pid := b.process.Process.Pid
	ids := fmt.Appendf(nil, "0 %d %d", uid, runtime.UIDs)
	for _, file := range []string{"uid_map", "gid_map"} {
		if err := os.WriteFile(proc.Path(pid, file), ids, 0); err != nil {
			return err
		}
	}
	if err := os.WriteFile(procs, []byte(strconv.Itoa(pid)), 0); err != nil {
		return err
	}
	if _, err := b.requests.Write([]byte{0}); err != nil {
		return err
	}
	return b.readReply()
}

// Receive adds a pass of Saver.Round to the checkpoint, and executes it.
func (b *Builder) Receive(pass io.Reader) error {
	image, err := os.OpenFile(passPath(b.images, b.passes), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(image, pass)
	if err := errors.Join(err, image.Close()); err != nil {
		return err
	}
	return b.executeNext()
}

func (b *Builder) executeNext() error {
	image, err := os.Open(passPath(b.images, b.passes))
	if err != nil {
		return err
	}
	defer image.Close()
	info, err := image.Stat()
	if err != nil {
		return err
	}

	b.passes++
	sent := wait.Async(func() error { return b.send(image, info.Size()) })
	if err := b.readReply(); err != nil {
		err = b.fail(err)
		_ = sent() // the end of the process interrupts it
		return err
	}
	return sent()
}

// send closes the builder's input after an error, so that the builder exits.
func (b *Builder) send(pass io.Reader, size int64) error {
	err := binary.Write(b.requests, binary.NativeEndian, size)
	if err == nil {
		_, err = io.CopyN(b.requests, pass, size)
	}
	if err != nil {
		b.requests.Close()
	}
	return err
}

func (b *Builder) readReply() error {
	var count uint32
	for {
		if err := binary.Read(b.replies, binary.NativeEndian, &count); err != nil {
			return err
		}
		if count != claimRequest {
			break
		}
		if err := b.answerClaim(); err != nil {
			return err
		}
	}
	b.mounts = make([]builtMount, min(count, maxFileSystems))
	return binary.Read(b.replies, binary.NativeEndian, b.mounts)
}

// Finish executes the remaining passes of the checkpoint, and ends the process. It returns the external resources with
// which CRIU takes the result from this process. They are valid until Close.
func (b *Builder) Finish() (external []string, err error) {
	count, err := readPassCount(b.images)
	for err == nil && b.passes < count {
		err = b.executeNext()
	}
	if err != nil {
		return nil, err
	}
	defer b.stop()

	offer := func(key string, fd int) {
		b.taken = append(b.taken, fd)
		external = append(external, key+":"+strconv.Itoa(fd))
	}
	pid := b.process.Process.Pid
	namespace, err := unix.Open(proc.Path(pid, "ns/user"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, b.fail(err)
	}
	offer("tmpfs-userns", namespace)
	var kept []uint32
	for _, m := range b.mounts {
		fd, err := b.takeDescriptor(m.FD)
		if err != nil {
			return nil, b.fail(err)
		}
		offer(externalKey(uint64(m.Device)), fd)
		if hasDevice(fd, m.Device) {
			kept = append(kept, m.Device)
		}
	}
	return external, checkMinors(b.images, kept)
}

// fail ends the process, and prefers its own explanation to err.
func (b *Builder) fail(err error) error {
	b.stop()
	said := strings.TrimSpace(b.failure.String())
	cause := cmp.Or(said, fmt.Sprintf("%v (%v); check that --ram is large enough", err, b.process.ProcessState))
	return errors.New("failed to restore the files of a tmpfs: " + cause)
}

func (b *Builder) stop() {
	if b.process.ProcessState == nil {
		_ = b.process.Process.Kill() // it may have exited
		_ = b.process.Wait()
		b.answers.Close()
	}
}

// Close frees the file systems, unless a restore has mounted them. It is idempotent.
func (b *Builder) Close() {
	b.stop()
	for _, fd := range b.taken {
		unix.Close(fd)
	}
	b.taken = nil
}
