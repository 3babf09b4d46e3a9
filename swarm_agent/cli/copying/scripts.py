"""The task's side of a copy, as scripts for any POSIX shell with GNU's or BusyBox's tools.

The first argument is a random marker. A script prints it when it begins and after each step that has
succeeded, because the end of a stream proves nothing.
"""

EXIT_NO_PROGRAM = (126, 127)

_COMMON = r"""
marker=$1; shift
export TAR_OPTIONS=--no-unquote
fail() { printf '%.2000s\n' "$1" >&2; exit "${2:-1}"; }
mark() { printf %s "$marker"; }
need() { for one; do command -v "$one" >/dev/null || fail "$one: not found" 127; done; }
exists() { [ -e "$1" ] || [ -L "$1" ]; }
is_folder() { [ -d "$1" ] && [ ! -L "$1" ]; }
"""

# Arguments: the path, and a text if a link is to be followed. It prints an archive. Then it waits for the end
# of its input, because the engine drops unread output soon after an exit.
# GNU tar exits with 1 if a file has changed meanwhile. Its archive is then complete, except that it pads a
# file that has shrunk with zeros. BusyBox exits with 1 for every error.
READ = (
    _COMMON
    + r"""
need tar readlink
mark
path=$1
exists "$path" || fail "$1 does not exist, or the task's user cannot reach it"
[ -z "$2" ] || path=$(readlink -f "$path") || fail "cannot follow the link $1"
case $1 in */. | */..) path=$path/ ;; esac
name=${path##*/}
cd -P "${path%/*}/" || exit 1
{ errors=$(LC_ALL=C tar -cf - -- "${name:-.}" 2>&1 >&3); code=$?; } 3>&1
[ -z "$errors" ] || printf '%.2000s\n' "$errors" >&2
case $code:$errors in
  0:*) ;;
  1:?*) case $(tar --version 2>&1) in *'GNU tar'*) ;; *) exit 1 ;; esac ;;
  *) exit 1 ;;
esac
case $errors in *': File shrank by '*) exit 1 ;; esac
mark
read -r _
exit 0
"""
)

# Arguments: the destination, the source's name, tar's option for owners, and the targets of the volumes.
# It prints what it finds there, and reads the name of a folder and an archive. Only if that has an entry
# "complete" after its "files" are these renamed into the folder, so no file is ever half written.
WRITE = (
    _COMMON
    + r"""
merge() {
  for one in "$2"/* "$2"/.[!.]* "$2"/..?*; do
    exists "$one" || continue
    old=$3/${one##*/}
    if is_folder "$one" && is_folder "$old"; then
      merge "$1" "$one" "$old"
    elif is_folder "$old" || { is_folder "$one" && exists "$old"; }; then
      fail "nothing was copied, because $old is a folder on one side and a file on the other"
    elif [ "$1" = move ]; then
      mv -f "$one" "$3/" || fail "some files may have been copied"
    fi
  done
}
need tar readlink cat mkdir mv rm
mark
path=$(readlink -f "$1") owners=$3 inner=
if [ -d "$1" ]; then kind=folder
elif [ -f "$1" ]; then kind=file
elif [ -e "$1" ]; then kind=special
elif [ -L "$1" ]; then fail "$1 is a link to a path that does not exist"
elif [ -d "${1%/*}/" ]; then kind=missing path=$(readlink -f "${1%/*}/"); path=${path%/}/${1##*/}
else kind=orphan
fi
is_folder "$1/$2" && inner=folder
printf '%s\000' "$kind" "$path" "$inner"
shift 3
for one; do printf '%s\000' "$(readlink -f "$one")"; done
cat /proc/self/mounts || exit 1
mark
IFS= read -r folder || exit 1
stage=${folder%/}/.swarmctl-cp-$marker
trap 'rm -rf "$stage"' EXIT
trap 'exit 1' HUP INT PIPE TERM
mkdir -m 700 "$stage" || fail "cannot write to $folder; --user selects another user"
errors=$(cd "$stage" && tar -xpf - "$owners" 2>&1) || fail "nothing was copied: $errors"
[ -d "$stage/complete" ] || fail "nothing was copied: the archive is incomplete"
merge check "$stage/files" "${folder%/}"
merge move "$stage/files" "${folder%/}"
mark
"""
)
