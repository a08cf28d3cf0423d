// Package state holds the replicated State and the commands that change it. Each command is declared beside the code
// that applies it.
//
// Applying a command is deterministic, so commands carry their own times and IDs. The one rule for callers: values
// returned by State are shared and must not be modified.
package state
