package runtime

// Directories checks and renames the directories of containers and volumes. No method creates a layer or a volume.
type Directories interface {
	// MissingLayer returns the path that the private layer lacks, or "" if the layer is there.
	MissingLayer(id int) (path string, err error)
	// MissingVolume returns the path that a volume lacks, or "" if its data is there.
	MissingVolume(name string) (path string, err error)
	// MoveOut unmounts everything of a container and renames its directory. Renaming it back, to any CTID, makes it
	// usable again.
	MoveOut(id int, to string) error
	// MoveVolumeOut does the same for a volume.
	MoveVolumeOut(name, to string) error
}
