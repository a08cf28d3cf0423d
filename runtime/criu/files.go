package criu

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"google.golang.org/protobuf/encoding/protowire"
)

// filesImage is CRIU's image of open files: two magic numbers followed by length-prefixed messages.
const (
	filesImage  = "files.img"
	filesHead   = 8
	filesMagic  = 0x56303138
	filesTimer  = 12 // field number of a timerfd in file_entry
	maxFilesImg = 256 << 20
)

// originalFilesImage keeps the unmodified filesImage, because a restore may be retried.
const originalFilesImage = "vz-files.img"

// fixFilesImage corrects the entries of filesImage that CRIU would restore incorrectly.
func fixFilesImage(images string) error {
	file, kept := filepath.Join(images, filesImage), filepath.Join(images, originalFilesImage)
	from := kept
	st, err := os.Stat(kept)
	if errors.Is(err, fs.ErrNotExist) {
		from = file
		st, err = os.Stat(file)
	}
	if err != nil || st.Size() > maxFilesImg {
		return errors.Join(fmt.Errorf("the checkpoint has no usable %s", filesImage), err)
	}
	b, err := os.ReadFile(from)
	if err != nil {
		return fmt.Errorf("failed to read the checkpoint's open files: %w", err)
	}
	b, changed, err := fixTimers(b)
	if err != nil {
		return err
	}
	if !changed && from == file {
		return nil
	}
	if from == file {
		if err := os.Rename(file, kept); err != nil {
			return fmt.Errorf("failed to edit the checkpoint's open files: %w", err)
		}
	}
	if err := os.WriteFile(file, b, 0o644); err != nil {
		return fmt.Errorf("failed to edit the checkpoint's open files: %w", err)
	}
	return nil
}

// fixTimers corrects the timers in an image.
func fixTimers(image []byte) (out []byte, changed bool, err error) {
	broken := fmt.Errorf("%s is not a valid CRIU image", filesImage)
	if len(image) < filesHead || binary.LittleEndian.Uint32(image) != commonMagic || binary.LittleEndian.Uint32(image[4:]) != filesMagic {
		return nil, false, broken
	}
	out = make([]byte, 0, len(image))
	out = append(out, image[:filesHead]...)
	for rest := image[filesHead:]; len(rest) > 0; {
		if len(rest) < 4 || uint64(len(rest)-4) < uint64(binary.LittleEndian.Uint32(rest)) {
			return nil, false, broken
		}
		n := binary.LittleEndian.Uint32(rest)
		message := rest[4 : 4+n]
		rest = rest[4+n:]
		message, fixed, ok := fixFileEntry(message)
		if !ok {
			return nil, false, broken
		}
		changed = changed || fixed
		out = binary.LittleEndian.AppendUint32(out, uint32(len(message)))
		out = append(out, message...)
	}
	return out, changed, nil
}

// fixFileEntry corrects an open file if it is a timer.
func fixFileEntry(message []byte) (out []byte, fixed, ok bool) {
	ok = eachField(message, func(number protowire.Number, kind protowire.Type, whole, value []byte) bool {
		if number != filesTimer || kind != protowire.BytesType {
			out = append(out, whole...)
			return true
		}
		body, _ := protowire.ConsumeBytes(value)
		body, changed, ok := fixTimer(body)
		fixed = fixed || changed
		out = protowire.AppendBytes(protowire.AppendTag(out, number, kind), body)
		return ok
	})
	return out, fixed, ok
}

// fixTimer corrects a timer's message.
func fixTimer(body []byte) (out []byte, fixed, ok bool) {
	var t timer
	fields := map[protowire.Number]*uint64{5: &t.ticks, 6: &t.flags, 7: &t.vsec, 8: &t.vnsec, 9: &t.isec, 10: &t.insec}
	ok = eachField(body, func(number protowire.Number, kind protowire.Type, whole, value []byte) bool {
		if field := fields[number]; field != nil && kind == protowire.VarintType {
			*field, _ = protowire.ConsumeVarint(value)
		} else {
			out = append(out, whole...)
		}
		return true
	})
	if !ok || !t.fix() {
		return body, false, ok
	}
	for number := range protowire.Number(11) {
		if field := fields[number]; field != nil {
			out = protowire.AppendVarint(protowire.AppendTag(out, number, protowire.VarintType), *field)
		}
	}
	return out, true, true
}

// eachField calls visit for each field of a message, with the whole field and with the part after its tag. It reports
// whether the message is well-formed.
func eachField(b []byte, visit func(number protowire.Number, kind protowire.Type, whole, value []byte) bool) bool {
	for len(b) > 0 {
		number, kind, tag := protowire.ConsumeTag(b)
		if tag < 0 {
			return false
		}
		n := protowire.ConsumeFieldValue(number, kind, b[tag:])
		if n < 0 || !visit(number, kind, b[:tag+n], b[tag:tag+n]) {
			return false
		}
		b = b[tag+n:]
	}
	return true
}
