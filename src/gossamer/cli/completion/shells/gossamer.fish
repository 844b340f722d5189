# Completion of gossamer for fish. The program itself lists the candidates.
function __gossamer_complete
    set -l words (commandline -opc)
    set -l typed (commandline -ct)
    set -l program (string replace -r '^~' -- $HOME $words[1])
    type -q -- $program; or return
    set -l answer (printf '%s\0' $words "$typed" | $program __complete fish 2>/dev/null)
    string join \n -- $answer[2..]
    # For an unknown command, fish completes paths.
    switch "$answer[1]"
        case files
            complete -C "__gossamer_paths $typed"
        case directories
            complete -C "__gossamer_paths $typed" | string match -r '.*/$'
    end
end
complete -c gossamer -e
complete -c gossamer -f -a '(__gossamer_complete)'
