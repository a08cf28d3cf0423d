package flags

import (
	"github.com/urfave/cli/v2"
)

func Timeout() cli.Flag {
	return &cli.StringFlag{Name: "timeout", Value: "60s", Usage: "wait at most `DURATION` for the result"}
}
