package endpoint

import "quorate/opcua/server"

// feed gives monitored items the values and events of sources. It is nil without a gateway.
func (c *Config) feed() server.Feed {
	if c.Gateway == nil {
		return nil
	}
	return c.Gateway.Feed()
}
