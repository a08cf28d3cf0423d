package flags

import (
	"errors"
	"os"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cluster/userdata"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func userDataFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "user-data", TakesFile: true,
		Usage: "let cloud-init apply `FILE` (- for standard input) at the first boot; the default template is then " +
			setting.DefaultTemplate + cloudSuffix,
	}
}

// cloudSuffix ends the name of the default template for a container with user data.
const cloudSuffix = "-cloud"

// readUserDataFlag returns the content of the file that --user-data names, or "" without the flag.
func readUserDataFlag(c *cli.Context) (data string, err error) {
	switch file := c.String("user-data"); {
	case !c.IsSet("user-data"):
	case file == "-":
		data, err = userdata.Read(c.App.Reader)
	default:
		data, err = ReadUserDataFile(file)
	}
	if err != nil {
		return "", command.Usagef(c, "--user-data: %v", err)
	}
	return data, nil
}

// ReadUserDataFile is userdata.Read for a file.
func ReadUserDataFile(file string) (string, error) {
	if strings.Contains(file, "\n") { // the error of Open would repeat the secret
		return "", errors.New("give the name of a file, not its content")
	}
	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer f.Close()
	return userdata.Read(f)
}
