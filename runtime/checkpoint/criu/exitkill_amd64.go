package criu

import _ "embed" // the library that is loaded into a restoring CRIU

//go:embed exitkill/exitkill-amd64
var exitKillLibrary string
