package api

import (
	"github.com/vzcluster/vzcluster/cluster"
)

// Operation describes a migration, a plan, a task on a container, or an operation on backups.
type Operation struct {
	cluster.Operation
	// migration, backup, restore: only on request, while its host has it
	Progress *cluster.Progress `json:"progress,omitempty"`
	// migration: those of the preflight, only in the reply that starts it
	Warnings []string `json:"warnings,omitempty"`
}

// NewOperation converts a stored operation.
func NewOperation(o *cluster.Operation) Operation { return Operation{Operation: *o} }

// Empty reports whether a plan has neither migrations nor standbys to move.
func (o *Operation) Empty() bool { return len(o.Steps)+len(o.Standbys) == 0 }
