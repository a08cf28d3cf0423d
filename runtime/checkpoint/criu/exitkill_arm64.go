package criu

import _ "embed" // the library that is loaded into a restoring CRIU

//go:embed exitkill/exitkill-arm64
var exitKillLibrary string
