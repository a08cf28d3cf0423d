# Completion of vzcluster for fish.
function __vzcluster_complete
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set -l program (string replace -r '^~' $HOME -- $words[1])
    set -e words[1]
    type -q $program; or return
    for line in ($program complete -- $words "$current" 2>/dev/null)
        if test "$line" = :files
            __fish_complete_path (string replace -r -- '^-[^=]*=' '' "$current")
        else
            printf '%s\n' $line
        end
    end
end
complete -c vzcluster -f -a '(__vzcluster_complete)'
