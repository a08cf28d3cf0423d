package waits

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// coreImage is the image of a 64-bit thread with these registers, the numbers of fields.
func coreImage(registers map[protowire.Number]int64) []byte {
	var inner []byte
	registers[regCS] = codeSegment64
	for number := range protowire.Number(29) {
		if number > 0 {
			inner = protowire.AppendVarint(protowire.AppendTag(inner, number, protowire.VarintType),
				uint64(registers[number]))
		}
	}
	info := protowire.AppendVarint(protowire.AppendTag(nil, 1, protowire.VarintType), 99) // another field
	message := append([]byte{0x08, 0x01},
		imagefile.BytesField(coreX86, append(info, imagefile.BytesField(x86Registers, inner)...))...)
	return imagefile.Core.Encode(message)
}

// withSignal makes SIGUSR1 pending for a thread that blocks the signals in a mask.
func withSignal(image []byte, blocked uint64) []byte {
	mask := protowire.AppendVarint(protowire.AppendTag(nil, 6, protowire.VarintType), blocked)
	queue := imagefile.BytesField(9, imagefile.BytesField(1, imagefile.BytesField(1, []byte{10, 0, 0, 0})))
	message, _ := imagefile.Core.DecodeOne(image)
	return imagefile.Core.Encode(append(message, imagefile.BytesField(5, append(mask, queue...))...))
}

func TestRestoredThreadsContinueTheirWaits(t *testing.T) {
	const closeCall, interrupted, dx = 3, -4, 13
	in := func(call int64) []byte {
		return coreImage(map[protowire.Number]int64{1: 5, regAX: interrupted, regSyscall: call, regIP: 1002, dx: 900})
	}
	before := func(call, timeout int64) []byte {
		return coreImage(map[protowire.Number]int64{1: 5, regAX: sysPoll, regSyscall: call, regIP: 1000, dx: timeout})
	}
	recorded := recordedWait{Waited: 300 * time.Millisecond, Wrapper: true}
	recorded.syscallState = syscallState{Call: sysPoll, Args: [6]uint64{2: 900}, IP: 1002}
	inlined, earlier, expired := recorded, recorded, recorded
	inlined.Wrapper, earlier.IP, expired.Waited = false, 77, time.Hour
	for name, tt := range map[string]struct {
		image    []byte
		recorded recordedWait
		want     []byte
	}{
		"not recorded":                {in(sysPoll), recordedWait{}, before(sysPoll, 900)},
		"recorded":                    {in(sysPoll), recorded, before(sysPoll, 600)},
		"expired":                     {in(sysPoll), expired, before(sysPoll, 0)},
		"an inlined call":             {in(sysPoll), inlined, before(sysPoll, 900)},
		"another wait was recorded":   {in(sysPoll), earlier, before(sysPoll, 900)},
		"frozen before":               {in(sysRestartSyscall), recorded, before(sysRestartSyscall, 600)},
		"frozen before, not recorded": {in(sysRestartSyscall), recordedWait{}, nil},
		"a call that had an effect":   {in(closeCall), recordedWait{}, nil},
		"a pending signal":            {withSignal(in(sysPoll), 0), recorded, nil},
		"a blocked signal": {
			withSignal(in(sysPoll), 1<<9), recorded, withSignal(before(sysPoll, 600), 1<<9),
		},
		"running":  {coreImage(map[protowire.Number]int64{regAX: 3, regSyscall: -1}), recorded, nil},
		"nonsense": {[]byte("nonsense that is long enough"), recorded, nil},
		"empty":    {nil, recorded, nil},
	} {
		if got, ok := withWait(tt.image, tt.recorded); ok != (tt.want != nil) || string(got) != string(tt.want) {
			t.Errorf("%s: got %t\n%x, want\n%x", name, ok, got, tt.want)
		}
		file, want := filepath.Join(t.TempDir(), "core-7.img"), tt.want
		if want == nil {
			want = tt.image
		}
		tt.recorded.inner = 7
		w := &waits{recorded: map[int]recordedWait{1234: tt.recorded}}
		if err := errors.Join(os.WriteFile(file, tt.image, 0o600), w.Save(filepath.Dir(file))); err != nil {
			t.Fatal(err)
		}
		if got, err := os.ReadFile(file); err != nil || string(got) != string(want) {
			t.Errorf("%s: the checkpoint has\n%x, want\n%x: %v", name, got, want, err)
		}
	}
}
