package s3

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/minio/minio-go/v7"

	"quorate/origins/driver"
)

var errClosed = fmt.Errorf("%w: the origin is closed", driver.ErrUnreachable)

// failKey is the key, in the context of a call, of the function that ends it with an error.
type failKey struct{}

// do runs a call under a context that Close and the transport can end too.
func (b *bucket) do(ctx context.Context, path string, call func(context.Context) error) error {
	if err := driver.CheckPath(path); err != nil {
		return err
	}
	// Not derived, so that its cause is always one of ours, or the plain error of ctx.
	inner, fail := context.WithCancelCause(context.WithoutCancel(ctx))
	defer fail(nil)
	defer context.AfterFunc(ctx, func() { fail(ctx.Err()) })()
	defer context.AfterFunc(b.open, func() { fail(errClosed) })()
	return call(callContext{context.WithValue(inner, failKey{}, fail), ctx, b.open, fail})
}

// callContext notices the end of the caller's context and of the driver when it is asked, and not
// only a moment later, so that no call begins or goes on after either.
type callContext struct {
	context.Context
	caller, open context.Context
	fail         context.CancelCauseFunc
}

func (c callContext) Err() error {
	if err := c.caller.Err(); err != nil {
		c.fail(err)
	} else if c.open.Err() != nil {
		c.fail(errClosed)
	}
	return c.Context.Err()
}

// once ends a call at a failure that the library would retry: even with one attempt, it sleeps
// before it gives up.
type once struct{ next http.RoundTripper }

func (o once) RoundTrip(request *http.Request) (*http.Response, error) {
	ctx := request.Context()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	response, err := o.next.RoundTrip(request)
	if err != nil {
		err = fmt.Errorf("%w: %s", driver.ErrUnreachable, err.Error())
	} else if err = refuse(response.StatusCode); err != nil {
		response.Body.Close()
	} else {
		return response, nil
	}
	if fail, ok := ctx.Value(failKey{}).(context.CancelCauseFunc); ok && ctx.Err() == nil {
		fail(err)
	}
	return nil, err
}

// refuse returns the error of a status that says nothing about a path.
func refuse(status int) error {
	switch {
	case status == http.StatusTooManyRequests, status == http.StatusServiceUnavailable:
		return fmt.Errorf("%w: the server answers %d %s", driver.ErrBusy, status, http.StatusText(status))
	case status == http.StatusRequestTimeout, status >= 499:
		return fmt.Errorf("%w: the server answers %d %s", driver.ErrUnreachable, status, http.StatusText(status))
	case status/100 == 3:
		return fmt.Errorf("%w: the server redirects (%d), which is not followed: check s3.endpoint and s3.region",
			driver.ErrUnreachable, status)
	}
	return nil
}

// classify gives an error of the library its class. It returns nil for nil.
func (b *bucket) classify(ctx context.Context, err error, path string) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	answer, ok := errors.AsType[minio.ErrorResponse](err)
	switch {
	case !ok:
		return fmt.Errorf("%w: %s", driver.ErrUnreachable, err.Error())
	case answer.Code == minio.NoSuchBucket:
		return fmt.Errorf("%w: the server has no bucket %q", driver.ErrUnreachable, b.name)
	case answer.StatusCode == http.StatusPreconditionFailed, answer.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return errChanged(path)
	case path != "" && (answer.Code == minio.NoSuchKey || answer.Code == "KeyTooLongError" ||
		answer.Code == minio.XMinioInvalidObjectName):
		return fmt.Errorf("%w: %q", driver.ErrNotFound, path)
	case path != "" && (answer.Code == minio.AccessDenied || answer.Code == "InvalidObjectState"):
		return fmt.Errorf("%w: the server refuses %q: %s", driver.ErrDenied, path, answer.Code)
	case answer.StatusCode == http.StatusForbidden:
		return fmt.Errorf("%w: the server refuses the login (%.64q): check s3.accessKey, its secret and rights, and the clock",
			driver.ErrUnreachable, answer.Code)
	}
	return fmt.Errorf("%w: the server answers %.64q: %.200q", driver.ErrUnreachable, answer.Code, answer.Message)
}
