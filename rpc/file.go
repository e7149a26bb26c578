package rpc

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"quorate/fsm"
	"quorate/origins"
	"quorate/pki"
	quoratev1 "quorate/proto/quorate/v1"
)

// Reasons of the errors of FileService.
const (
	ReasonFileNotFound       = "FILE_NOT_FOUND"
	ReasonAbsenceNotProven   = "ABSENCE_NOT_PROVEN"
	ReasonOriginsUnavailable = "ORIGINS_UNAVAILABLE"
	ReasonVersionChanged     = "VERSION_CHANGED"
	ReasonPinMismatch        = "PIN_MISMATCH"
	ReasonFileCorrupt        = "FILE_CORRUPT"
	ReasonIsDirectory        = "IS_DIRECTORY"
	ReasonNotADirectory      = "NOT_A_DIRECTORY"
	ReasonWatchEnded         = "WATCH_ENDED"
	ReasonWatchTooSlow       = "WATCH_TOO_SLOW"
)

// fileFailures says what each error of the tree is called. The first that matches counts.
var fileFailures = []struct {
	err error
	failure
}{
	{origins.ErrInvalid, failure{codes.InvalidArgument, ReasonInvalidArgument, 0}},
	{origins.ErrDenied, failure{codes.PermissionDenied, ReasonPermissionDenied, 0}},
	{origins.ErrVersionChanged, failure{codes.Aborted, ReasonVersionChanged, 0}},
	{origins.ErrPinMismatch, failure{codes.DataLoss, ReasonPinMismatch, 0}},
	{origins.ErrCorrupt, failure{codes.DataLoss, ReasonFileCorrupt, 0}},
	{origins.ErrNotProven, failure{codes.Unavailable, ReasonAbsenceNotProven, time.Second}},
	{origins.ErrUnavailable, failure{codes.Unavailable, ReasonOriginsUnavailable, time.Second}},
	{origins.ErrNotFound, failure{codes.NotFound, ReasonFileNotFound, 0}},
	{origins.ErrIsDirectory, failure{codes.FailedPrecondition, ReasonIsDirectory, 0}},
	{origins.ErrNotDirectory, failure{codes.FailedPrecondition, ReasonNotADirectory, 0}},
	{origins.ErrWatchEnded, failure{codes.FailedPrecondition, ReasonWatchEnded, 0}},
	{origins.ErrTooSlow, failure{codes.ResourceExhausted, ReasonWatchTooSlow, time.Second}},
}

// fileFailure returns what an error of the tree is called, and the zero failure for any other.
func fileFailure(err error) failure {
	for _, known := range fileFailures {
		if errors.Is(err, known.err) {
			return known.failure
		}
	}
	return failure{}
}

// Files is the data plane of a member. All fields are required.
type Files struct {
	Tree *origins.Tree
	// Health asks all members, after a check of that origin if check is not nil.
	Health func(ctx context.Context, who pki.Role, check *string) []*quoratev1.MemberOrigins
}

// fileService serves the tree. It asks the group for nothing, so it needs no leader.
type fileService struct {
	quoratev1.UnimplementedFileServiceServer
	server *Server
}

var errNoFiles = newStatus(failure{code: codes.Unimplemented, reason: ReasonOriginsUnavailable}, "this member serves no files", nil).Err()

// tree returns the tree, and the role by which it is asked.
func (f *fileService) tree(ctx context.Context) (*origins.Tree, pki.Role, error) {
	files := f.server.config.Files
	if files == nil {
		return nil, pki.RoleNone, errNoFiles
	}
	return files.Tree, callerFrom(ctx).role, nil
}

func (f *fileService) header() *quoratev1.ResponseHeader {
	return headerOf(f.server.config.Node.Local())
}

// ListFiles returns a page of a directory.
func (f *fileService) ListFiles(ctx context.Context, request *quoratev1.ListFilesRequest) (*quoratev1.ListFilesResponse, error) {
	tree, who, err := f.tree(ctx)
	if err != nil {
		return nil, err
	}
	page, err := tree.List(ctx, who, request)
	if err != nil {
		return nil, err
	}
	page.Header = f.header()
	return page, nil
}

// StatFile describes a path.
func (f *fileService) StatFile(ctx context.Context, request *quoratev1.StatFileRequest) (*quoratev1.StatFileResponse, error) {
	tree, who, err := f.tree(ctx)
	if err != nil {
		return nil, err
	}
	info, err := tree.Stat(ctx, who, request.GetPath(), request.GetFresh())
	if err != nil {
		return nil, err
	}
	return &quoratev1.StatFileResponse{Header: f.header(), File: info}, nil
}

// RouteFile says where a read would go.
func (f *fileService) RouteFile(ctx context.Context, request *quoratev1.RouteFileRequest) (*quoratev1.RouteFileResponse, error) {
	tree, who, err := f.tree(ctx)
	if err != nil {
		return nil, err
	}
	route, err := tree.Route(ctx, who, request.GetPath(), request.GetFresh())
	if err != nil {
		return nil, err
	}
	route.Header = f.header()
	return route, nil
}

// WatchFiles streams the changes in and below a directory.
func (f *fileService) WatchFiles(request *quoratev1.WatchFilesRequest, stream quoratev1.FileService_WatchFilesServer) error {
	tree, who, err := f.tree(stream.Context())
	if err != nil {
		return err
	}
	return tree.Watch(stream.Context(), who, request.GetPath(), request.GetHidden(), func(event *quoratev1.FileEvent) error {
		return stream.Send(&quoratev1.WatchFilesResponse{Header: f.header(), Event: event})
	})
}

// VerifyFile streams the digest of each replica.
func (f *fileService) VerifyFile(request *quoratev1.VerifyFileRequest, stream quoratev1.FileService_VerifyFileServer) error {
	tree, who, err := f.tree(stream.Context())
	if err != nil {
		return err
	}
	return tree.Verify(stream.Context(), who, request.GetPath(), func(replica *quoratev1.VerifyFileResponse) error {
		replica.Header = f.header()
		return stream.Send(replica)
	})
}

// GetOriginHealth asks all members.
func (f *fileService) GetOriginHealth(ctx context.Context, _ *quoratev1.GetOriginHealthRequest) (*quoratev1.GetOriginHealthResponse, error) {
	files := f.server.config.Files
	if files == nil {
		return nil, errNoFiles
	}
	members := files.Health(ctx, callerFrom(ctx).role, nil)
	return &quoratev1.GetOriginHealthResponse{Header: f.header(), Members: members}, nil
}

// CheckOrigins has all members check.
func (f *fileService) CheckOrigins(ctx context.Context, request *quoratev1.CheckOriginsRequest) (*quoratev1.CheckOriginsResponse, error) {
	_, who, err := f.tree(ctx)
	if err != nil {
		return nil, err
	}
	id := request.GetId()
	if _, known := f.server.config.Node.Local().State.Origin(id); id != "" && !known {
		return nil, fsm.UnknownOrigin("id", id)
	}
	members := f.server.config.Files.Health(ctx, who, &id)
	return &quoratev1.CheckOriginsResponse{Header: f.header(), Members: members}, nil
}

// fileMessage is the text of an error of the tree, which may quote what a storage said.
func fileMessage(err error) string { return strings.ToValidUTF8(err.Error(), "?") }
