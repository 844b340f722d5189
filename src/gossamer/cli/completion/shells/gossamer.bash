# Completion of gossamer for bash. The program itself lists the candidates.
_gossamer() {
    local paths candidate
    COMPREPLY=()
    {
        read -r paths
        while IFS= read -r candidate; do
            COMPREPLY+=("$candidate")
        done
    } < <(printf '%s\0' "${COMP_LINE:0:COMP_POINT}" "$2" | "${1/#\~/$HOME}" __complete bash 2>/dev/null)
    # Bash 3 has no compopt, and so always falls back to files.
    case $paths in
        none) compopt +o default 2>/dev/null ;;
        directories) compopt +o default -o dirnames 2>/dev/null ;;
    esac
    return 0
}
complete -o default -F _gossamer gossamer
