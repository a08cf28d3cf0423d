package api

import "time"

// MediaJSONLines is the media type of a stream with one JSON object on each line.
const MediaJSONLines MediaType = "application/x-ndjson"

// MaxFrameBytes is the length at which a captured frame is cut.
const MaxFrameBytes = 256 << 10

// Frame is a line of a capture: an Ethernet frame, or a number of frames that the capture lacks.
type Frame struct {
	At     time.Time `json:"at"`
	Length int       `json:"length,omitempty"` // bytes before the frame was cut
	Data   []byte    `json:"data,omitempty"`
	Lost   int       `json:"lost,omitempty"`
}

// Changes lists the files in which two states of a container differ.
type Changes struct {
	Files []FileChange `json:"files"` // sorted by path
	// Incomplete says why the list may lack changes of the root file system. It is empty if the list has all.
	Incomplete string   `json:"incomplete,omitempty"`
	Notes      []string `json:"notes,omitempty"` // name the mounts, which are not compared
}

// FileChange describes a file in the later state, or a deleted file in the earlier one.
type FileChange struct {
	// Path has \xNN in place of each space, each backslash, and each byte that is not printable ASCII.
	Path   string `json:"path"`
	Change string `json:"change"` // added, changed or deleted
	// Differs names what has changed: type, content, mode, owner, attributes or time.
	Differs []string `json:"differs,omitempty"`
	Mode    string   `json:"mode"` // the type and the permissions, as in -rwsr-xr-x
	UID     int      `json:"uid"`
	GID     int      `json:"gid"`
	Size    int64    `json:"size"` // bytes of a regular file
}
