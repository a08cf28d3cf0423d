package migrate

import "github.com/vzcluster/vzcluster/migrate/preflight"

// Names that package agent still uses. They are in package preflight now.
var (
	Look  = preflight.Run
	Notes = preflight.Notes
)
