# Debian has no .NET. It comes from conda-forge, if micromamba is installed.
[ ! -d "$1" ] || exit 0
command -v micromamba >/dev/null || { echo "micromamba is not installed"; exit 77; }
work=$(mktemp -d "$1.XXXXXX")
trap 'rm -rf "$work"' EXIT
micromamba create -q -y -p "$work/env" -c conda-forge dotnet=10.0.100
mv "$work/env/lib/dotnet" "$1"
