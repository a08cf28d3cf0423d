package openfiles

import (
	"path/filepath"

	"github.com/vzcluster/vzcluster/runtime/checkpoint/imagefile"
)

// ForgetSizes lets CRIU restore some open files of a checkpoint whatever their size is by then. Selects gets the path
// that the process sees.
func ForgetSizes(images string, selects func(path string) bool) error {
	const regular, name, size = 3, 6, 8 // fields of file_entry and of reg_file_entry
	forget := func(f imagefile.Message) imagefile.Message {
		if selects(string(f.Bytes(name))) {
			return f.Without(size)
		}
		return f
	}
	file := filepath.Join(images, imagefile.FilesName)
	return imagefile.Files.Replace(file, func(add func(imagefile.Message)) error {
		return imagefile.Files.Each(file, imagefile.MaxEntry, func(entry imagefile.Message) error {
			add(entry.Within(regular, forget))
			return nil
		})
	})
}
