package telemetry

import (
	"context"
	"log/slog"
)

// Unleveled returns a logger that writes where another does, whatever the level of that is.
func Unleveled(logger *slog.Logger) *slog.Logger { return slog.New(unleveled{logger.Handler()}) }

type unleveled struct{ slog.Handler }

// Enabled implements slog.Handler.
func (unleveled) Enabled(context.Context, slog.Level) bool { return true }

// WithAttrs implements slog.Handler.
func (u unleveled) WithAttrs(attrs []slog.Attr) slog.Handler {
	return unleveled{u.Handler.WithAttrs(attrs)}
}

// WithGroup implements slog.Handler.
func (u unleveled) WithGroup(name string) slog.Handler { return unleveled{u.Handler.WithGroup(name)} }
