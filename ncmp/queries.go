package ncmp

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"

	quoratev1 "quorate/proto/quorate/v1"
)

// each visits all devices that match, page by page.
func (c *call) each(ctx context.Context, adapter string, level quoratev1.TrustLevel, visit func(*quoratev1.Device)) error {
	for token := ""; ; {
		page, err := c.devices.ListDevices(ctx, &quoratev1.ListDevicesRequest{Adapter: adapter, Level: level, PageSize: maxBatch, PageToken: token})
		if err != nil {
			return err
		}
		for _, d := range page.GetDevices() {
			visit(d)
		}
		if token = page.GetNextPageToken(); token == "" {
			return nil
		}
	}
}

// list answers with one array of what show makes of the devices, without those it makes nil of.
// NCMP has no pages, so the array is written while it is read.
func (c *call) list(ctx context.Context, adapter string, level quoratev1.TrustLevel, show func(*quoratev1.Device) any) error {
	next := "["
	err := c.each(ctx, adapter, level, func(d *quoratev1.Device) {
		if shown := show(d); shown != nil {
			item, _ := json.Marshal(shown) // Strings always encode.
			// When the client goes away, ctx ends.
			_, _ = c.w.Write(append([]byte(next), item...))
			next = ","
		}
	})
	switch {
	case err != nil && next == "[":
		return err
	case err != nil:
		panic(http.ErrAbortHandler) // A part must not look like the whole.
	case next == "[":
		_, _ = io.WriteString(c.w, "[")
	}
	_, _ = io.WriteString(c.w, "]\n")
	return nil
}

func showID(d *quoratev1.Device) any { return d.GetId() }

func showHandle(d *quoratev1.Device) any {
	public := d.GetProperties()
	if public == nil {
		public = map[string]string{}
	}
	return map[string]any{"cmHandle": d.GetId(), "publicCmHandleProperties": []any{public}, "trustLevel": levelName(d)}
}

func showLevel(d *quoratev1.Device) any {
	return map[string]string{"cmHandle": d.GetId(), "adapter": d.GetAdapter(), "trustLevel": levelName(d)}
}

// query returns the parameters. One that is misspelt or empty would widen the answer unnoticed.
func (c *call) query(known ...string) (url.Values, error) {
	values, err := url.ParseQuery(c.r.URL.RawQuery)
	if err != nil {
		return nil, invalid("query", "%v", err)
	}
	for name, given := range values {
		if !slices.Contains(known, name) || len(given) != 1 || given[0] == "" {
			return nil, invalid("query", "%.64q must be one of %v, given once and with a value", name, known)
		}
	}
	return values, nil
}

func (c *call) handlesOfPlugin(ctx context.Context) error {
	const parameter = "dmi-plugin-identifier"
	query, err := c.query(parameter)
	if err != nil {
		return err
	}
	adapter, err := c.adapterOf(ctx, parameter, query.Get(parameter))
	if err != nil {
		return err
	}
	return c.list(ctx, adapter, 0, showID)
}

func (c *call) device(ctx context.Context, id string, read *quoratev1.ReadOptions) (*quoratev1.Device, error) {
	if err := checkID("cmHandle", id); err != nil {
		return nil, err
	}
	found, err := c.devices.GetDevices(ctx, &quoratev1.GetDevicesRequest{Ids: []string{id}, Read: read})
	if err != nil {
		return nil, err
	}
	return found.GetDevices()[0], nil
}

func (c *call) handle(ctx context.Context) error {
	d, err := c.device(ctx, c.r.PathValue("id"), nil)
	if err != nil {
		return err
	}
	return json.NewEncoder(c.w).Encode(showHandle(d))
}

func (c *call) trustLevels(ctx context.Context) error {
	query, err := c.query("cmHandle", "dmiPlugin", "trustLevel")
	if err != nil {
		return err
	}
	if query.Has("cmHandle") {
		if len(query) > 1 {
			return invalid("cmHandle", "give it alone, or dmiPlugin and trustLevel without it")
		}
		d, err := c.device(ctx, query.Get("cmHandle"), nil)
		if err != nil {
			return err
		}
		return json.NewEncoder(c.w).Encode([]any{showLevel(d)})
	}
	level, err := parseLevel("trustLevel", query.Get("trustLevel"))
	adapter := ""
	if err == nil && query.Has("dmiPlugin") {
		adapter, err = c.adapterOf(ctx, "dmiPlugin", query.Get("dmiPlugin"))
	}
	if err != nil {
		return err
	}
	return c.list(ctx, adapter, level, showLevel)
}

func (c *call) searchHandles(ctx context.Context) error { return c.search(ctx, showHandle) }
func (c *call) searchIDs(ctx context.Context) error     { return c.search(ctx, showID) }

// search lists the devices that meet all conditions.
func (c *call) search(ctx context.Context, show func(*quoratev1.Device) any) error {
	var body struct {
		Conditions []struct {
			Name       string              `json:"conditionName"`
			Parameters []map[string]string `json:"conditionParameters"`
		} `json:"cmHandleQueryParameters"`
	}
	if err := c.decode(&body); err != nil {
		return err
	}
	var level quoratev1.TrustLevel
	var properties []map[string]string
	for i, condition := range body.Conditions {
		field := fmt.Sprintf("cmHandleQueryParameters[%d]", i)
		switch given := condition.Parameters; {
		case condition.Name == "hasAllProperties":
			properties = append(properties, given...)
		case condition.Name != "cmHandleWithTrustLevel":
			return invalid(field+".conditionName", "%.64q must be cmHandleWithTrustLevel or hasAllProperties", condition.Name)
		case level != 0 || len(given) != 1 || len(given[0]) != 1 || given[0]["trustLevel"] == "":
			return invalid(field+".conditionParameters", `a search names one level, as in [{"trustLevel":"NONE"}]`)
		default:
			var err error
			if level, err = parseLevel(field+".trustLevel", given[0]["trustLevel"]); err != nil {
				return err
			}
		}
	}
	return c.list(ctx, "", level, func(d *quoratev1.Device) any {
		for _, set := range properties {
			for name, want := range set {
				if value, has := d.GetProperties()[name]; !has || value != want {
					return nil
				}
			}
		}
		return show(d)
	})
}
