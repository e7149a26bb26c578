package endpoint

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/gopcua/opcua/ua"

	"quorate/opcua/server"
	"quorate/opcua/space"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// fileView is the files as one request sees them. It asks the tree once for each path, so what is
// read together of a file is of one moment.
//
// A path is inside if it is, or is below, a subtree that OPC UA clients may see. A directory above
// such a subtree is a folder with nothing in it but the way there.
type fileView struct {
	*fileVisit
	ctx      context.Context
	wait     func(func())
	subtrees []string
	known    map[string]foundFile
	others   map[pki.Role]*fileView // the same request's, had it another role
	status   ua.StatusCode
	given    int64 // bytes, by the Reads of the request
}

// foundFile is what is at a path, or why there is nothing.
type foundFile struct {
	info   *quoratev1.FileInfo
	status ua.StatusCode
}

var unknownFile = foundFile{status: ua.StatusBadNodeIDUnknown}

// View implements server.Visit.
func (s *fileVisit) View(ctx context.Context, wait func(func())) server.View {
	return s.view(ctx, wait)
}

func (s *fileVisit) view(ctx context.Context, wait func(func())) *fileView {
	v := &fileView{fileVisit: s, ctx: ctx, wait: wait, known: map[string]foundFile{}, others: map[pki.Role]*fileView{}}
	for _, subtree := range s.branch.tree.Subtrees() {
		if subtree.GetOpcua() && s.who != pki.RoleNone {
			v.subtrees = append(v.subtrees, subtree.GetPath())
		}
	}
	return v
}

// Sources implements server.View.
func (v *fileView) Sources() []space.Source { return []space.Source{fileObjects{v}, fileEntries{v}} }

// Status implements server.View.
func (v *fileView) Status() (status ua.StatusCode) {
	status, v.status = v.status, ua.StatusOK
	return status
}

// note keeps the worst that went wrong; severity is in the highest bits.
func (v *fileView) note(status ua.StatusCode) { v.status = max(v.status, status) }

// below returns the rest of a path that is below a directory.
func below(path, directory string) (rest string, ok bool) {
	rest, ok = strings.CutPrefix(path, childPath(directory, ""))
	return rest, ok && rest != ""
}

func childPath(directory, name string) string { return strings.TrimSuffix(directory, "/") + "/" + name }

func (v *fileView) inside(path string) bool {
	return slices.ContainsFunc(v.subtrees, func(subtree string) bool {
		_, ok := below(path, subtree)
		return ok || path == subtree
	})
}

// ways returns the names in a directory that lead to subtrees, sorted.
func (v *fileView) ways(directory string) (names []string) {
	for _, subtree := range v.subtrees {
		if rest, ok := below(subtree, directory); ok {
			name, _, _ := strings.Cut(rest, "/")
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// find returns what is at a path, or nil. Where that is not known, the operation fails.
func (v *fileView) find(path string) *quoratev1.FileInfo {
	found := v.look(path)
	if found.status != ua.StatusBadNodeIDUnknown {
		v.note(found.status)
	}
	return found.info
}

// thereFor says whether a role finds a path that this view has found, by a view of that role.
func (v *fileView) thereFor(path string) func(role uint8) bool {
	return func(role uint8) bool {
		who := roleOfUser(server.Identity{Role: server.Role(role)})
		if who == v.who {
			return true
		}
		if v.others[who] == nil {
			v.others[who] = (&fileVisit{branch: v.branch, who: who}).view(v.ctx, v.wait)
		}
		found := v.others[who].look(path)
		if found != unknownFile {
			v.note(found.status)
		}
		return found.info != nil
	}
}

func (v *fileView) look(path string) foundFile {
	found, ok := v.known[path]
	if !ok {
		found = v.ask(path)
		v.known[path] = found
	}
	return found
}

func (v *fileView) ask(path string) foundFile {
	directory := foundFile{info: &quoratev1.FileInfo{Path: path, Directory: true}}
	if !v.inside(path) {
		if slices.ContainsFunc(v.ways(path), func(name string) bool { return v.look(childPath(path, name)) != unknownFile }) {
			return directory
		}
		return unknownFile
	}
	var info *quoratev1.FileInfo
	var err error
	v.wait(func() { info, err = v.branch.tree.Stat(v.ctx, v.who, path, false) })
	switch status := fileStatus(err); {
	case status == ua.StatusOK:
		return foundFile{info: info}
	case status == ua.StatusBadNoCommunication && slices.Contains(v.subtrees, path):
		return directory // Or one subtree whose origins are away would fail the browsing of all.
	default:
		return foundFile{status: status}
	}
}

// list returns a page of a directory that is inside.
func (v *fileView) list(path, token string, size int) (page *quoratev1.ListFilesResponse, status ua.StatusCode) {
	var err error
	v.wait(func() {
		page, err = v.branch.tree.List(v.ctx, v.who, &quoratev1.ListFilesRequest{Path: path, PageToken: token, PageSize: uint32(size)})
	})
	return page, fileStatus(err)
}

// fileEntries is the source of the references from directories to what is in them. It is apart
// from fileObjects so that a Browse which wants none of them lists nothing.
type fileEntries struct{ *fileView }

// Node implements space.Source.
func (fileEntries) Node(space.Key) (*space.Node, bool) { return nil, false }

// directory returns the path of the directory that a key is of.
func (v fileEntries) directory(k space.Key) (string, bool) {
	if k == filesKey {
		return "/", true
	}
	path, property, ok := parseFileKey(k)
	return path, ok && property == "" && v.find(path).GetDirectory()
}

func entry(path string) space.Reference {
	return space.Reference{Type: space.Organizes, Forward: true, Target: fileKey(path)}
}

// References implements space.Source. In a folder, the cursor is the last name given.
func (v fileEntries) References(k space.Key, from space.Cursor, most int) (refs []space.Reference, next space.Cursor) {
	path, ok := v.directory(k)
	if !ok {
		return nil, ""
	}
	if !v.inside(path) {
		for _, name := range v.ways(path) {
			if len(refs) == most {
				return refs, next
			}
			if name > string(from) {
				refs, next = append(refs, entry(childPath(path, name))), space.Cursor(name)
			}
		}
		return refs, ""
	}
	return v.entries(path, from, most)
}

// entries returns what is in a directory. The cursor is how many of a page were given, a blank, and
// the tree's token for that page: the tree keeps names that differ in case alone on one page, which
// may therefore be longer than was asked for.
func (v fileEntries) entries(path string, from space.Cursor, most int) (refs []space.Reference, next space.Cursor) {
	number, token, _ := strings.Cut(string(from), " ")
	given, _ := strconv.Atoi(number)
	page, status := v.list(path, token, given+most)
	if path != "/" || status != ua.StatusBadNodeIDUnknown { // The folder is there without any origin.
		v.note(status)
	}
	if slices.ContainsFunc(page.GetSilent(), func(s *quoratev1.SilentOrigin) bool { return s.GetAge() == nil }) {
		v.note(ua.StatusUncertainNotAllNodesAvailable)
	}
	files := page.GetFiles()[min(given, len(page.GetFiles())):]
	if len(files) > most {
		files, next = files[:most], space.Cursor(strconv.Itoa(given+most)+" "+token)
	} else if page.GetNextPageToken() != "" {
		next = space.Cursor("0 " + page.GetNextPageToken())
	}
	for _, info := range files {
		// The directory as it was asked for: an origin without case may spell it otherwise.
		child := childPath(path, baseName(info.GetPath()))
		v.known[child] = foundFile{info: info}
		refs = append(refs, entry(child))
	}
	return refs, next
}

func baseName(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// Find implements space.Finder. Whether there is such an entry shows when its node is asked for.
func (v fileEntries) Find(k space.Key, name ua.QualifiedName) (refs []space.Reference, ok bool) {
	path, ok := v.directory(k)
	if !ok || name.NamespaceIndex != stateIndex || strings.Contains(name.Name, "/") {
		return nil, true
	}
	return []space.Reference{entry(childPath(path, name.Name))}, true
}

// Uniform implements space.Uniform.
func (fileEntries) Uniform(space.Key) (space.Alike, bool) {
	return space.Alike{Type: space.Organizes, Forward: true, Class: ua.NodeClassObject}, true
}
