package runtime

import (
	"os"
	"path/filepath"
	"strconv"
)

// droppedImage is the file in a checkpoint with the number of dropped datagrams. It is missing if there are none.
const droppedImage = "vz-dropped.img"

// SaveDroppedDatagrams records in a checkpoint how many datagrams were queued in the container and are not part of it.
func SaveDroppedDatagrams(images string, count int) error {
	if count == 0 {
		return nil
	}
	return os.WriteFile(filepath.Join(images, droppedImage), []byte(strconv.Itoa(count)), 0o600)
}

// DroppedDatagrams returns the number that SaveDroppedDatagrams has recorded, or 0.
func DroppedDatagrams(images string) int64 {
	b, _ := os.ReadFile(filepath.Join(images, droppedImage))
	count, _ := strconv.ParseInt(string(b), 10, 64)
	return count
}
