package command

import (
	"errors"

	"github.com/vzcluster/vzcluster/cluster/trust"
)

// CheckToken checks the syntax of a join token. Only the cluster can tell whether it is valid.
func CheckToken(text string) error {
	if _, err := trust.ParseToken(text); err != nil {
		return errors.New("invalid join token; copy the complete output of 'vzcluster token create'")
	}
	return nil
}
