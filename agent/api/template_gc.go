package api

import (
	"time"
)

// CollectRequest deletes unused template copies.
type CollectRequest struct {
	OlderMS int64 `json:"older_ms"`          // only copies that have been unused for this long
	DryRun  bool  `json:"dry_run,omitempty"` // list the copies without deleting them
}

// CollectResult lists the deleted and the kept copies.
type CollectResult struct {
	Copies []TemplateCopy `json:"copies"`
	Failed []HostFailure  `json:"failed,omitempty"` // hosts on which the request failed
}

// HostFailure says why a request failed on a host.
type HostFailure struct {
	Host  string `json:"host"`
	Error string `json:"error"`
}

// TemplateCopy is a host's copy of a template.
type TemplateCopy struct {
	Host   string    `json:"host"`
	Name   string    `json:"name,omitempty"` // empty if the template was deleted
	Digest string    `json:"digest"`
	Bytes  int64     `json:"bytes"`          // approximate size of the unpacked tree and the archive
	Used   time.Time `json:"used"`           // when it was fetched, or last used to create or delete a container
	Kept   string    `json:"kept,omitempty"` // why it is kept; empty if it was or would be deleted
}
