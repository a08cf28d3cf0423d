package upgradetest

import "testing"

// Only long tests build the patch, so a change of the source that breaks it would otherwise be noticed late.
func TestPatchApplies(t *testing.T) { overlay(t) }
