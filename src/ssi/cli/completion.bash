#!/bin/bash
# SPDX-License-Identifier: GPL-2.0-or-later
# The end of `ssi completion bash`: wraps shtab's function, also for ssi-start and its like.

_ssi() {
  local i ssi=${COMP_WORDS[0]}
  for ((i = 1; i < COMP_CWORD; i++)); do
    # The remaining words are a command for the node, of which this host knows nothing.
    if [[ ${COMP_WORDS[i]} == -- ]]; then return 0; fi
  done
  case ${ssi##*/} in
    ssi-*)
      COMP_WORDS=(ssi "${ssi##*/ssi-}" "${COMP_WORDS[@]:1}")
      COMP_CWORD=$((COMP_CWORD + 1))
      ssi=${ssi%-*}
      ;;
  esac
  _shtab_ssi
}
complete -F _ssi ssi ssi-start ssi-add ssi-rm ssi-stop ssi-ls
