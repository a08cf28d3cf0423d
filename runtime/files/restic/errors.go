package restic

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/vzcluster/vzcluster/runtime"
)

// The known causes of a failure.
var (
	ErrNoRepository = errors.New("the target has no repository")
	ErrPassword     = errors.New("the password does not open the repository")
	ErrDenied       = errors.New("the target refused access")
	ErrFull         = errors.New("the target is full")
	ErrUnreachable  = errors.New("the target cannot be reached")
	ErrLocked       = errors.New("another operation has locked the repository")
	ErrDamaged      = runtime.ErrRepositoryDamaged
	ErrIncomplete   = errors.New("the backup would be incomplete")
)

var remedies = map[error]string{
	ErrNoRepository: "check the URL, and that a directory is mounted on every host",
	ErrPassword:     "use the password that was shown when the repository was created",
	ErrDenied:       "check its permissions, and the S3 keys or the SSH key and known hosts",
	ErrFull:         "enlarge it or delete backups with 'vzcluster backup rm', and try again",
	ErrUnreachable:  "check the server and the network, and try again",
	ErrLocked:       "try again when it has ended; the lock of a host that failed expires after 30 minutes",
	ErrDamaged:      "make new backups on another target, and see 'restic repair --help'",
	ErrIncomplete:   "remove the cause and try again",
}

// failure is a run of restic that failed.
type failure struct {
	cause  error  // nil: unknown
	detail string // in restic's words
}

func (f *failure) Error() string { return f.detail }

// explain turns a failure into one line with its cause and the next step.
func (r Repository) explain(err error) error {
	f, ok := errors.AsType[*failure](err)
	if !ok {
		return err
	}
	detail := f.detail
	for _, secret := range []string{r.Password, r.SecretKey, r.AccessKey} {
		if len(secret) >= 4 { // a shorter one would match ordinary words
			detail = strings.ReplaceAll(detail, secret, "***")
		}
	}
	const longest = 400
	if detail = strings.Join(strings.Fields(detail), " "); len(detail) > longest {
		detail = detail[:longest/2] + " ... " + detail[len(detail)-longest/2:]
	}
	detail = strings.ToValidUTF8(detail, "?")
	switch remedy := remedies[f.cause]; {
	case f.cause == nil:
		return fmt.Errorf("restic failed: %s", detail)
	case remedy == "":
		return fmt.Errorf("%w (%s)", f.cause, detail)
	// "no space left" would suggest the host
	case f.cause == ErrPassword, f.cause == ErrNoRepository, f.cause == ErrFull:
		return fmt.Errorf("%w; %s", f.cause, remedy)
	default:
		return fmt.Errorf("%w (%s); %s", f.cause, detail, remedy)
	}
}

// restic has exit codes for only a few causes. These patterns recognize the others.
var (
	noSpace = regexp.MustCompile(`(?i)no space left|quota.?exceeded|exceeds?( \w+)? quota|insufficient.?storage|` +
		`storage.?full|minimum free d\w+ threshold|no (more )?(writable|free) volumes`)
	writesTarget = regexp.MustCompile(`Save\(<|unable to create lock|create (repository|key in repository) at|sftp:`)
	denied       = regexp.MustCompile(`(?i)access.?denied|permission denied|read-only file system|access key id|` +
		`signature we calculated|host key verification failed|no credentials found`)
	unreachable = regexp.MustCompile(`(?i)connection (refused|reset|lost|closed|timed out)|no route to host|` +
		`network is unreachable|no such host|could not resolve|i/o timeout|request timeout|timeout awaiting|broken ` +
		`pipe|` +
		`ssh command exited|server unexpectedly closed|not responding|stale (nfs )?file handle|not connected`)
	damaged = regexp.MustCompile(`(?i)repository contains errors|ciphertext verification failed|invalid data ` +
		`returned|` +
		`not found in (index|repository)|unknown blob|Load\(<\w+/.*(does not exist|no such file|too short)`)
	retrying   = regexp.MustCompile(`^(.*?) returned error, retrying after \S+ (.*)`)
	lockHolder = regexp.MustCompile(`PID \d+ on \S+`)
	recovered  = regexp.MustCompile(`^(.*?) operation successful after`)
)

// classify returns the cause that a message of restic names, or nil.
func classify(message string) error {
	switch {
	case noSpace.MatchString(message) && writesTarget.MatchString(message):
		return ErrFull
	case noSpace.MatchString(message):
		return unix.ENOSPC
	case strings.Contains(message, "bucket does not exist"):
		return ErrNoRepository
	case denied.MatchString(message):
		return ErrDenied
	case unreachable.MatchString(message):
		return ErrUnreachable
	case damaged.MatchString(message):
		return ErrDamaged
	}
	return nil
}

// watcher reads the messages of one run, and aborts it when waiting no longer helps. restic itself repeats a request
// for 15 minutes, and continues after it failed to read or write a file.
type watcher struct {
	command      string
	stallTimeout time.Duration
	abort        func(error)

	failing map[string]*time.Timer // by request
	known   *failure               // the first message with a known cause
	holder  string                 // of a lock that blocks the operation
	last    string
}

func newWatcher(command string, stallTimeout time.Duration, abort func(error)) *watcher {
	return &watcher{command: command, stallTimeout: stallTimeout, abort: abort, failing: map[string]*time.Timer{}}
}

func (w *watcher) stop() {
	for _, timer := range w.failing {
		timer.Stop()
	}
}

func (w *watcher) observe(line []byte) {
	var structured struct {
		Type    string `json:"message_type"`
		Message string
		Error   struct{ Message string }
	}
	message := string(line)
	if json.Unmarshal(line, &structured) == nil {
		message = structured.Message + structured.Error.Message
	}
	message = strings.TrimPrefix(message, "Fatal: ")
	cause := classify(message)
	w.holder = cmp.Or(lockHolder.FindString(message), w.holder)

	retry := retrying.FindStringSubmatch(message)
	success := recovered.FindStringSubmatch(message)
	ofRepository := cause == ErrFull || cause == ErrUnreachable || cause == ErrDamaged
	switch {
	case message == "":
	case structured.Type == "error" && w.command == "backup" && !ofRepository,
		strings.HasPrefix(message, "can not obtain extended attribute"): // only a warning for restic
		w.abort(&failure{ErrIncomplete, message})
	case retry != nil:
		w.retry(retry[1], &failure{cause, retry[2]})
	case success != nil:
		if timer := w.failing[success[1]]; timer != nil {
			timer.Stop()
			delete(w.failing, success[1])
		}
	case cause == unix.ENOSPC && structured.Type == "error":
		w.abort(&failure{cause, message})
	default:
		if w.known == nil && cause != nil {
			w.known = &failure{cause, message}
		}
		// Only counts earlier messages.
		if structured.Type != "exit_error" || !strings.HasPrefix(message, "There were") {
			w.last = message
		}
	}
}

// retry is called when a request has failed and restic will repeat it.
func (w *watcher) retry(request string, f *failure) {
	switch {
	case f.cause == ErrFull, f.cause == ErrDenied, f.cause == ErrNoRepository, f.cause == unix.ENOSPC:
		w.abort(f)
	case strings.Contains(f.detail, "ssh command exited"), strings.Contains(f.detail, "connection lost"):
		w.abort(f) // restic never connects again
	case w.failing[request] == nil:
		f.cause = cmp.Or(f.cause, ErrUnreachable)
		w.failing[request] = time.AfterFunc(w.stallTimeout, func() { w.abort(f) })
	}
}

// failure describes a run that ended by itself. A cause in the log of ssh takes precedence over that of restic, which
// only sees the connection end.
func (w *watcher) failure(exit *exec.ExitError, sshLog string) *failure {
	for line := range strings.Lines(sshLog) {
		if cause := classify(line); cause != nil {
			return &failure{cause, line}
		}
	}
	if w.known != nil {
		w.known.detail += " " + sshLog
	}
	byCode := map[int]error{10: ErrNoRepository, 12: ErrPassword}
	switch code := exit.ExitCode(); {
	case code < 0:
		return &failure{nil, exit.String() + "; try again"}
	case code == 3 && w.command == "backup":
		return &failure{ErrIncomplete, w.last}
	case code == 11:
		return &failure{ErrLocked, cmp.Or(w.holder, w.last)}
	case byCode[code] != nil:
		return &failure{byCode[code], w.last}
	case w.known != nil:
		return w.known
	}
	return &failure{nil, cmp.Or(w.last, exit.String())}
}
