{{/*
The command of a pod while `restore.from` is set. It runs no node, and does not touch the node's data.
restore.sh drives it through /tmp/state, which outlives a container, but not its pod:

    waiting -> requested -> running -> restored
                                    -> failed
*/}}
{{- define "respraft.restore" -}}
- |
  trap 'exit 0' TERM
  sed "s/^id = ID/id = $((${HOSTNAME##*-} + 1))/" /config/respraft.toml > /tmp/respraft.toml || exit
  echo "No node runs in this pod, because restore.from is set. Run restore.sh, as docs/kubernetes.md describes."
  [ -s /tmp/state ] || echo waiting > /tmp/state
  restore() {
    echo running > /tmp/state
    rm -rf /data/restored &&
      PYTHONUNBUFFERED=1 respraft restore "$@" --config /tmp/respraft.toml --dir /data/restored ||
      { echo "The restore has ended with exit code $?."; return; }
    touch /tmp/complete
  }
  while :; do
    case $(cat /tmp/state) in
      requested)
        # The last lines of the output say how to start a node without Kubernetes.
        restore "$@" 2>&1 | sed -u '/^Next: /,$d' | tee /tmp/output &
        wait
        if [ -e /tmp/complete ] && [ ! -d /data/restored/raft ]; then
          echo "The backup is sharded, but has no group for this pod. Set the value 'groups' to the number of its groups." | tee -a /tmp/output
          rm /tmp/complete
        fi
        if [ -e /tmp/complete ]; then echo restored; else echo failed; fi > /tmp/state ;;
      running)
        echo "The restore was killed. If the pod was OOMKilled, raise resources.limits.memory." | tee -a /tmp/output
        echo failed > /tmp/state ;;
    esac
    sleep 1
  done
- restore
- {{ quote .from }}
{{- range $option := list "until" "before" "history" }}
{{- with get $ $option }}
- {{ printf "--%s=%s" $option . | quote }}
{{- end }}
{{- end }}
{{- end }}
