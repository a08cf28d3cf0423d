package api

// Exec is the first WebSocket message of an exec session, sent as JSON text. Every later message is binary and consists
// of a channel byte, such as ExecStdin, and its data.
type Exec struct {
	Args []string `json:"args"`
	Env  []string `json:"env,omitempty"`
	User string   `json:"user,omitempty"` // "name", "uid", or either with ":group"; empty: root
	Dir  string   `json:"dir,omitempty"`  // working directory; empty: the user's home
	TTY  bool     `json:"tty"`
	Rows uint16   `json:"rows,omitempty"`
	Cols uint16   `json:"cols,omitempty"`

	Session string `json:"session"`          // unique ID of letters and digits
	Attach  bool   `json:"attach,omitempty"` // reattach to the existing session
	Got     int64  `json:"got,omitempty"`    // bytes of output received so far
	Given   int64  `json:"given,omitempty"`  // bytes of input acknowledged so far
}

// A browser cannot set the Authorization header of a WebSocket. It offers two subprotocols instead: ExecSubprotocol,
// which the agent selects, and BearerSubprotocol followed by its token in unpadded base64url.
const (
	ExecSubprotocol   = "vzcluster"
	BearerSubprotocol = "bearer."
)

// Console is the session ID of a container's console. Users attach to it in turn, and its command keeps running after
// they detach.
const Console = "console"

// Channels of an exec session.
const (
	ExecStdin byte = iota
	ExecStdout
	ExecStderr
	ExecResize   // a Resize as JSON
	ExecStdinEnd // no data
	ExecDone     // an ExecExit as JSON
	ExecSignal   // a signal number as text
	ExecTaken    // stdin bytes delivered, as text; 0 acknowledges EOF
)

// MaxExecMessage is the maximum size of an exec message in bytes, including the channel byte. Both sides enforce it.
const MaxExecMessage = 1 << 20

// ExecWindow is the number of unacknowledged stdin bytes that a client may send.
const ExecWindow = 512 << 10

// Resize is a terminal's new size.
type Resize struct {
	Rows uint16 `json:"rows"`
	Cols uint16 `json:"cols"`
}

// ExecExit is the last message of an exec connection.
type ExecExit struct {
	Code  int    `json:"code"`
	Error *Error `json:"error,omitempty"`
	Moved bool   `json:"moved,omitempty"` // the container has migrated; reattach to the session
	Again bool   `json:"again,omitempty"` // the container migrated before the command started; send it again
	Lost  bool   `json:"lost,omitempty"`  // with Error: data was lost while detached; do not retry
}

// LogOffsetTrailer is the HTTP trailer of a followed log whose container has migrated. To continue on the new host,
// repeat the request with its value as the parameter offset.
const LogOffsetTrailer = "Vzcluster-Log-Offset"
