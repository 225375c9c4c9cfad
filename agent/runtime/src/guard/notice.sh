# shellcheck shell=dash
# The preStop hook of a member's containers. It sends SIGTERM in the rounds that notice.rs describes.
# A kubelet signals only a container's first process, and its end kills all others, so it comes last.
# The script needs no program but `sleep`. Comments and indentation are removed before it goes into a pod.
exec 2>/dev/null

look() {
  title= shell= handles=
  read -r stat <"/proc/$1/stat" || return
  read -r title <"/proc/$1/cmdline"
  for s in sh bash zsh; do [ "/proc/$1/exe" -ef /bin/$s ] && shell=1; done
  set -- ${stat##*) }
  parent=$2 ignored=$((${31} & 6))
  [ $((${32} & 16384)) = 0 ] || handles=1
  case $title in @IDLE@) return 1 ;; esac
  [ "$1" != Z ]
}

group() {
  g=
  while read -r line; do g=$g$line; done <"/proc/$1/cgroup"
}

# Containers of a pod may see each other's processes, but each has its own cgroup. Commands that others
# run in the container, like this one, have no parent here and a higher number than its first process.
scan() {
  tree= to= main=
  for p in /proc/[0-9]*; do
    p=${p#/proc/}
    group "$p"
    [ "$g" = "$own" ] && [ "$p" != $$ ] && look "$p" || continue
    [ "$parent" = 0 ] && [ "$p" -lt "${main:-9999999}" ] && main=$p
    tree="$tree $p:$parent"
  done
  children 1
  roots=$main
  [ "$main" = 1 ] || roots="$main $kids"
}

children() {
  kids=
  for pair in $tree; do [ "${pair#*:}" = "$1" ] && kids="$kids ${pair%:*}"; done
}

handlers() {
  look "$1" || return
  if [ "$handles" ] && [ ! "$shell" ]; then to="$to $1"; return; fi
  set -- "$1" "$to" "$handles" "$shell"
  children "$1"
  for kid in $kids; do handlers "$kid"; done
  if [ "$to" != "$2" ]; then
    [ "$4" ] && kill -STOP "$1"
  elif [ "$3" ]; then
    add "$1" foreground
  fi
}

# Adds a process and its descendants, or only those for which shells wait. Background commands ignore
# SIGINT and SIGQUIT (6), and their shell does not.
add() {
  to="$to $1"
  look "$1"
  [ "$ignored" != 6 ] || set -- "$1"
  children "$1"
  for kid in $kids; do look "$kid" && { [ ! "$2" ] || [ "$ignored" != 6 ]; } && add "$kid" "$2"; done
}

notify() {
  kill -TERM $to
  kill -CONT $to
  for p in $to "$@"; do
    while look "$p"; do sleep 0.1 || sleep 1; done
  done
}

group $$
own=$g
scan
[ "$main" ] || exit 0

spared= driver=
for entry in $tree; do
  above=
  look "${entry#*:}" && above=$title
  p=${entry%:*}
  look "$p" || continue
  case $above/$title in
    ray::JobSupervisor*) driver=1; handlers "$p" ;;
    ray::*) ;;
    @SPARED@) spared="$spared $p" ;;
    */ray::*) to="$to $p" ;;
    *pyspark.daemon*/*pyspark.daemon*) handlers "$p" ;;
  esac
  case $title in *org.apache.spark.* | *pyspark.daemon*) continue ;; esac
  case $above in *org.apache.spark.*) handlers "$p" ;; esac
done
if [ "$driver" ]; then
  notify
  # Ray's submitter reads the last lines of the driver's log from this pod.
  sleep 2
else
  notify $spared
fi

while scan; do
  for root in $roots; do handlers "$root"; done
  [ "$to" ] || break
  # The kubelet signals a first process that needs no help.
  [ "$to" = " $main" ] && look "$main" && [ ! "$shell" ] && exit 0
  notify
done

look "$main" || exit 0
[ "$shell" ] && kill -STOP "$main"
children "$main"
for root in $kids ${roots#"$main"}; do add "$root"; done
notify
look "$main" && [ "$shell" ] && kill -TERM "$main"
kill -CONT "$main"
exit 0
