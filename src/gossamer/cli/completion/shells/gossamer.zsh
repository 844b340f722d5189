#compdef gossamer
# Completion of gossamer for zsh. The program itself lists the candidates.
_gossamer() {
    local program=${${(Q)words[1]}/#\~/$HOME} result=1
    local -a answer candidates
    answer=("${(@f)$(printf '%s\0' "${(@Q)words[1,CURRENT-1]}" "$QIPREFIX$PREFIX" | $program __complete zsh 2>/dev/null)}")
    candidates=("${(@)answer[2,-1]}")
    (( $#candidates )) && _describe argument candidates && result=0
    compset -P '--[^=]#='
    case $answer[1] in
        files) _files && result=0 ;;
        directories) _files -/ && result=0 ;;
    esac
    return result
}

if [[ $funcstack[1] == _gossamer ]]; then # loaded from $fpath
    _gossamer "$@"
else
    (( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i }
    compdef _gossamer gossamer
fi
