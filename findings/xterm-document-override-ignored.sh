#!/bin/sh
# @xterm/xterm 6.0.0: the option documentOverride is ignored for the style element of the scroll bar. The terminal
# creates its other two style elements with the given document, and this one with window.document. A page with a content
# security policy therefore cannot use the option to put a nonce on all of the terminal's styles.
#
# Observed output:
#   styles: 2 from documentOverride, 1 from window.document
#
# Needs npm and chromium.
set -eu
tmp=$(mktemp -d)
trap 'rm -rf "$tmp"' EXIT
cd "$tmp"
npm install --prefix . --silent --no-audit --ignore-scripts @xterm/xterm@6.0.0
cat >page.html <<'HTML'
<!doctype html>
<div id="terminal"></div>
<script src="node_modules/@xterm/xterm/lib/xterm.js"></script>
<script>
  const other = document.implementation.createHTMLDocument();
  other.createElement = (name) => Object.assign(document.createElement(name), { overridden: true });
  new Terminal({ documentOverride: other }).open(document.getElementById("terminal"));
  const styles = [...document.querySelectorAll("style")];
  const overridden = styles.filter((style) => style.overridden).length;
  document.title = `styles: ${overridden} from documentOverride, ${styles.length - overridden} from window.document`;
</script>
HTML
sandbox=
[ "$(id -u)" != 0 ] || sandbox=--no-sandbox
got=$(chromium --headless $sandbox --disable-gpu --disable-quic --no-first-run --disable-background-networking \
	--disable-component-update --disable-sync --user-data-dir="$tmp/profile" --dump-dom "file://$tmp/page.html" 2>/dev/null |
	sed -n 's,.*<title>\(.*\)</title>.*,\1,p')
echo "$got"
[ "$got" = "styles: 2 from documentOverride, 1 from window.document" ]
