package supervisor

import _ "embed" // for the program

//go:embed init/init-arm64
var program string
