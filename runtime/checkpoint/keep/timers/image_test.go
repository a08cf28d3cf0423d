package timers

import (
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/checkpoint-restore/go-criu/v8/crit"
	"github.com/checkpoint-restore/go-criu/v8/crit/images/fdinfo"
	"github.com/checkpoint-restore/go-criu/v8/crit/images/fown"
	"github.com/checkpoint-restore/go-criu/v8/crit/images/pipe"
	"github.com/checkpoint-restore/go-criu/v8/crit/images/timerfd"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/proto"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

const filesHead = 8 // bytes of the two magic numbers

const absolute = unix.TFD_TIMER_ABSTIME

func entry(clock, flags uint32, ticks uint64, left, interval time.Duration) *timerfd.TimerfdEntry {
	return &timerfd.TimerfdEntry{
		Id: proto.Uint32(7), Flags: proto.Uint32(0o4002),
		Fown: &fown.FownEntry{
			Uid: proto.Uint32(0), Euid: proto.Uint32(0), Signum: proto.Uint32(0), PidType: proto.Uint32(0),
			Pid: proto.Uint32(0),
		},
		Clockid: proto.Uint32(clock), Ticks: proto.Uint64(ticks), SettimeFlags: proto.Uint32(flags),
		Vsec: proto.Uint64(uint64(left / time.Second)), Vnsec: proto.Uint64(uint64(left % time.Second)),
		Isec: proto.Uint64(uint64(interval / time.Second)), Insec: proto.Uint64(uint64(interval % time.Second)),
	}
}

// filesWith writes the image of a pipe and timers.
func filesWith(t *testing.T, images string, timers ...*timerfd.TimerfdEntry) {
	t.Helper()
	entries := []*fdinfo.FileEntry{{
		Type: fdinfo.FdTypes_PIPE.Enum(), Id: proto.Uint32(1),
		Pipe: &pipe.PipeEntry{
			Id: proto.Uint32(1), PipeId: proto.Uint32(3), Flags: proto.Uint32(0), Fown: entry(0, 0, 0, 0, 0).GetFown(),
		},
	}}
	for _, e := range timers {
		entries = append(entries, &fdinfo.FileEntry{Type: fdinfo.FdTypes_TIMERFD.Enum(), Id: proto.Uint32(7), Tfd: e})
	}
	b := imagefile.Files.Encode()
	for _, e := range entries {
		m, err := proto.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		b = append(binary.LittleEndian.AppendUint32(b, uint32(len(m))), m...)
	}
	if err := os.WriteFile(filepath.Join(images, imagefile.FilesName), b, 0o644); err != nil {
		t.Fatal(err)
	}
}

// timersOf reads an image as CRIU would.
func timersOf(t *testing.T, images string) (out []*timerfd.TimerfdEntry) {
	t.Helper()
	f, err := os.Open(filepath.Join(images, imagefile.FilesName))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	got, err := crit.New(f, nil, "", false, false).Decode(&fdinfo.FileEntry{})
	if err != nil {
		t.Fatal(err)
	}
	if p := got.Entries[0].Message.(*fdinfo.FileEntry).GetPipe(); p.GetPipeId() != 3 {
		t.Errorf("the pipe is now %v", p)
	}
	for _, e := range got.Entries[1:] {
		out = append(out, e.Message.(*fdinfo.FileEntry).GetTfd())
	}
	return out
}

func TestTimersAreFixed(t *testing.T) {
	const ms, minute = time.Millisecond, time.Minute
	for _, tt := range []struct {
		name     string
		in, want *timerfd.TimerfdEntry
	}{
		{
			"what needs nothing stays", entry(unix.CLOCK_MONOTONIC, 0, 2, 3*time.Second, minute),
			entry(unix.CLOCK_MONOTONIC, 0, 2, 3*time.Second, minute),
		},
		{
			"an expired periodic timer continues", entry(unix.CLOCK_MONOTONIC, 0, 4, 0, 50*ms),
			entry(unix.CLOCK_MONOTONIC, 0, 4, 50*ms, 50*ms),
		},
		{
			"one that was switched off stays off", entry(unix.CLOCK_MONOTONIC, 0, 0, 0, 50*ms),
			entry(unix.CLOCK_MONOTONIC, 0, 0, 0, 50*ms),
		},
		{
			"one for a moment that has fired does not again", entry(unix.CLOCK_REALTIME, absolute, 0, 0, 0),
			entry(unix.CLOCK_REALTIME, 0, 0, 0, 0),
		},
		{"the same, not read", entry(unix.CLOCK_BOOTTIME, absolute, 1, 0, 0), entry(unix.CLOCK_BOOTTIME, 0, 1, 0, 0)},
		{
			"one for a moment has what is left", entry(unix.CLOCK_MONOTONIC, absolute, 0, 2500*ms, minute),
			entry(unix.CLOCK_MONOTONIC, 0, 0, 2500*ms, minute),
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			images := t.TempDir()
			filesWith(t, images, tt.in)
			for range 2 { // a restore may be tried twice
				if err := FixImage(images); err != nil {
					t.Fatal(err)
				}
				if got := timersOf(t, images)[0]; !proto.Equal(got, tt.want) {
					t.Errorf("it is now %v, not %v", got, tt.want)
				}
			}
		})
	}
}

func TestForeignFilesAreRefused(t *testing.T) {
	images := t.TempDir()
	filesWith(t, images, entry(0, 0, 1, 0, 1))
	good, err := os.ReadFile(filepath.Join(images, imagefile.FilesName))
	if err != nil {
		t.Fatal(err)
	}
	for n := range good {
		if _, err := fixed(t, good[:n]); err == nil && n != filesHead && !boundary(good, n) {
			t.Errorf("%d of %d bytes are taken for an image", n, len(good))
		}
	}
	if _, err := fixed(t, append([]byte{1}, good...)); err == nil {
		t.Error("a foreign head is taken for CRIU's")
	}
}

// boundary reports whether a message ends at offset n.
func boundary(image []byte, n int) bool {
	at := filesHead
	for at < n {
		at += 4 + int(binary.LittleEndian.Uint32(image[at:]))
	}
	return at == n
}

// fixed returns what FixImage makes of an image of open files.
func fixed(t *testing.T, image []byte) ([]byte, error) {
	t.Helper()
	images := t.TempDir()
	file := filepath.Join(images, imagefile.FilesName)
	if err := os.WriteFile(file, image, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := FixImage(images); err != nil {
		return nil, err
	}
	return os.ReadFile(file)
}
