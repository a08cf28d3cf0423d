package supervisor

import _ "embed" // for the program

//go:embed program/init-amd64
var program string
