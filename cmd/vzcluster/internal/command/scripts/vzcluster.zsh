#compdef vzcluster
# Completion of vzcluster for zsh.
_vzcluster() {
    local line program=${(Q)words[1]}
    local -a choices
    for line in ${(f)"$(${program/#\~/$HOME} complete -- "${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)"}; do
        if [[ $line == :files ]]; then
            compset -P '-*='
            _files
            return
        fi
        choices+=("${${line//:/\\:}/$'\t'/:}")
    done
    _describe vzcluster choices
}

# The script works both as a file in $fpath and with source.
if [[ $funcstack[1] == _vzcluster ]]; then
    _vzcluster "$@"
else
    compdef _vzcluster vzcluster
fi
