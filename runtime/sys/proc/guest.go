package proc

import "strconv"

// Guest is the host's ID of a process or thread, for a message to a container's user.
type Guest int

// PID returns the ID that ps shows in the container, also for a process of a nested container. It is 0 if the process
// is gone or runs in no container.
func (g Guest) PID() int { return Status(int(g)).GuestPID() }

// String returns PID. Without one, it returns the host's ID and says so.
func (g Guest) String() string {
	if pid := g.PID(); pid != 0 {
		return strconv.Itoa(pid)
	}
	return strconv.Itoa(int(g)) + " of the host"
}

// GuestPID returns Guest.PID from a status file.
func (f Fields) GuestPID() int {
	ids := f.Words("NSpid")
	if len(ids) < 2 {
		return 0
	}
	pid, _ := strconv.Atoi(ids[1])
	return pid
}
