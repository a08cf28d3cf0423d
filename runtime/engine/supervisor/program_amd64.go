package supervisor

import _ "embed" // for the program

//go:embed init/init-amd64
var program string
