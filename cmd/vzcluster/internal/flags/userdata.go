package flags

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/goccy/go-yaml"
	"github.com/goccy/go-yaml/parser"
	"github.com/urfave/cli/v2"

	"github.com/vzcluster/vzcluster/cluster"
	"github.com/vzcluster/vzcluster/cluster/setting"
	"github.com/vzcluster/vzcluster/cmd/vzcluster/internal/command"
)

func userDataFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "user-data", TakesFile: true,
		Usage: "let cloud-init apply `FILE` (- for standard input) at the first boot; the default template is then " +
			cloudTemplate,
	}
}

// cloudTemplate replaces DefaultTemplate for a container with user data.
const cloudTemplate = setting.DefaultTemplate + "-cloud"

// readUserDataFlag returns the content of the file that --user-data names, or "" without the flag.
func readUserDataFlag(c *cli.Context) (data string, err error) {
	switch file := c.String("user-data"); {
	case !c.IsSet("user-data"):
	case file == "-":
		data, err = ReadUserData(c.App.Reader)
	default:
		data, err = ReadUserDataFile(file)
	}
	if err != nil {
		return "", command.Usagef(c, "--user-data: %v", err)
	}
	return data, nil
}

// ReadUserDataFile is ReadUserData for a file.
func ReadUserDataFile(file string) (string, error) {
	if strings.Contains(file, "\n") { // the error of Open would repeat the secret
		return "", errors.New("give the name of a file, not its content")
	}
	f, err := os.Open(file)
	if err != nil {
		return "", err
	}
	defer f.Close()
	return ReadUserData(f)
}

// ReadUserData reads and checks user data. It also checks the syntax of a cloud-config, because cloud-init boots
// without one that it cannot parse. An error never quotes the data.
func ReadUserData(r io.Reader) (string, error) {
	b, err := io.ReadAll(io.LimitReader(r, cluster.MaxUserData+1))
	if err != nil {
		return "", err
	}
	data := string(b)
	if err := cluster.CheckUserData(data); err != nil {
		return "", err
	}
	if first, _, _ := strings.Cut(strings.TrimSpace(data), "\n"); strings.TrimSpace(first) != "#cloud-config" {
		return data, nil
	}
	if _, err := parser.ParseBytes([]byte(data), 0, parser.AllowDuplicateMapKey()); err != nil {
		where := ""
		if syntax, ok := errors.AsType[yaml.Error](err); ok && syntax.GetToken() != nil {
			where = fmt.Sprintf(" in line %d", syntax.GetToken().Position.Line)
		}
		return "", fmt.Errorf("the cloud-config has invalid YAML%s", where)
	}
	return data, nil
}
