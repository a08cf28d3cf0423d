package cluster

import "cmp"

// DefaultProject is the name of the project that always exists. Stored records leave their project empty instead.
const DefaultProject = "default"

// ProjectName returns the name of a stored record's project.
func ProjectName(stored string) string { return cmp.Or(stored, DefaultProject) }

// StoredProject returns the form in which records store a project's name.
func StoredProject(name string) string {
	if name == DefaultProject {
		return ""
	}
	return name
}

// Role says what a user may do, in the user's project or in the whole cluster.
type Role string

// The roles, from the most rights to the fewest.
const (
	RoleAdmin    Role = "admin"
	RoleOperator Role = "operator"
	RoleViewer   Role = "viewer"
)
