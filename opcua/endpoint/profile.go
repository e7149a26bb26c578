package endpoint

const profileRoot = "http://opcfoundation.org/UA-Profile/"

// serverProfiles are the profiles and facets of Part 7 that ServerProfileArray claims: those of
// which TestProfile finds that every mandatory unit holds (docs/opcua-profile.md).
var serverProfiles = []string{
	profileRoot + "Server/StandardUA2017",
	profileRoot + "Server/EmbeddedUA2017",
	profileRoot + "Server/MicroEmbeddedDevice2017",
	profileRoot + "Server/NanoEmbeddedDevice2017",
	profileRoot + "Server/Core2017Facet",
	profileRoot + "Server/EnhancedDataChangeSubscription2017",
	profileRoot + "Server/StandardDataChangeSubscription2017",
	profileRoot + "Server/EmbeddedDataChangeSubscription",
	profileRoot + "Security/UserToken/Server/UserNamePassword",
	profileRoot + "Security/UserToken/Server/X509Certificate",
	profileRoot + "Transport/uatcp-uasc-uabinary",
}
