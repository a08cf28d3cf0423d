# Completion of vzcluster for bash.
_vzcluster() {
    local line=${COMP_LINE:0:COMP_POINT} words=() n=-1 i word
    # Bash also splits words at = and :. Join them again, and drop quotes.
    for ((i = 0; i <= COMP_CWORD; i++)); do
        if [[ $i == 0 || $line == [[:space:]]* ]]; then n=$((n + 1)); fi
        line=${line#"${line%%[![:space:]]*}"}
        word=${line:0:${#COMP_WORDS[i]}}
        line=${line:${#word}}
        words[n]+=${word//[\"\']/}
    done
    # Bash replaces only $2, the part of the last word after = or :.
    local kept=${words[n]%"$2"}
    COMPREPLY=()
    while IFS=$'\t' read -r word _; do
        if [[ $word == :files ]]; then
            compopt -o default 2>/dev/null || COMPREPLY=($(compgen -f -- "$2")) # bash 3 has no compopt
        else
            COMPREPLY+=("${word#"$kept"}")
        fi
    done < <("${words[0]/#\~/$HOME}" complete -- "${words[@]:1}" 2>/dev/null)
}
complete -F _vzcluster vzcluster
