package endpoint

// profile is a profile or a facet of Part 7, with its mandatory units.
type profile struct {
	name, uri string
	includes  []string // the URIs of profiles that come before it
	units     []unit
}

// unit is a conformance unit. by has checks of profileChecks, and tests as package.Name.
type unit struct{ name, what, by string }

// profiles are Standard 2017 UA Server and all that it includes. docs/opcua-profile.md names the
// sources.
var profiles = []profile{
	{"UA-TCP UA-SC UA-Binary", "Transport/uatcp-uasc-uabinary", nil, []unit{
		{"Protocol UA TCP", "Hello, Acknowledge, Error, chunks and their limits", "channel.TestChunkedRequest channel.TestClientLimits channel.TestMalformed"},
		{"UA Secure Conversation", "channels are opened, renewed and protected", "channel.TestPolicies channel.TestRenewal channel.TestTampering"},
		{"UA Binary Encoding", "messages are encoded and decoded", "attributes wire.TestRoundTrip wire.TestRequests"},
	}},
	{"User Token – User Name Password Server", "Security/UserToken/Server/UserNamePassword", nil, []unit{
		{"Security User Name Password", "a login with an encrypted password under each policy", "endpoint.TestUsersLogIn server.TestUsersLogInUnderEachPolicy"},
		{"Security Invalid user token", "wrong passwords and broken secrets are refused, and guessing is slowed", "endpoint.TestUsersLogIn server.TestBrokenSecrets login.TestGuessesAreSlowAndARightPasswordIsTried"},
	}},
	{"User Token – X509 Certificate Server", "Security/UserToken/Server/X509Certificate", nil, []unit{
		{"Security User X509", "a login with a trusted certificate", "endpoint.TestUsersLogIn"},
		{"Security Invalid user token", "an unknown certificate and a wrong signature are refused", "endpoint.TestUsersLogIn certstore.TestStepsOfVerification"},
	}},
	{"Core 2017 Server", "Server/Core2017Facet", []string{"Security/UserToken/Server/UserNamePassword"}, []unit{
		{"Address Space Base", "every node has the mandatory attributes of its class; every reference leads to the node that it describes", "attributes references"},
		{"Address Space Atomicity", "every variable has AccessLevelEx, and is atomic", "access space.TestPartsWrittenAtOnceAllCount"},
		{"Address Space Full Array Only", "WriteFullArrayOnly agrees with what a Write of a part answers", "access space.TestWriteOfAPart"},
		{"Attribute Read", "many attributes in one Read, index ranges, timestamps, maxAge", "attributes changes server.TestRead space.TestReadTimestamps"},
		{"Base Info Core Structure", "Root, Objects, Types, Views, and the Server object with its status and capabilities", "structure endpoint.TestNothingOfTheServerObjectIsNull"},
		{"Discovery Find Servers Self", "FindServers, with its filter", "discovery"},
		{"Discovery Get Endpoints", "GetEndpoints, with its filter by transport", "discovery"},
		{"SecurityPolicy Support", "a session under each policy and mode that is offered", "endpoint.TestApplicationsMustBeTrusted"},
		{"SecurityPolicy – None †", "a session without security, where it is allowed", "capacity channel.TestNoSecurity"},
		{"Session Base", "create, activate, close, time-out, a move to another channel", "server.TestCloseSession server.TestSessionTimeout server.TestTransferToAnotherChannel"},
		{"Session General Service Behaviour", "the token is checked, the request handle returned, the timeoutHint kept", "changes server.TestNothingIsServedWithoutASession server.TestTimeoutHintAndCancel"},
		{"Session Minimum 1", "50 sessions", "capacity"},
		{"View Basic", "Browse and BrowseNext, with filters and the result mask", "references server.TestBrowseByPages space.TestBrowseFilters space.TestBrowseResultMask"},
		{"View Minimum Continuation Point 01", "5 in each session", "capacity"},
		{"View RegisterNodes", "RegisterNodes and UnregisterNodes", "server.TestTranslateAndRegister"},
		{"View TranslateBrowsePath", "paths lead to their nodes", "structure space.TestTranslate"},
	}},
	{"Nano Embedded Device 2017 Server", "Server/NanoEmbeddedDevice2017", []string{"Server/Core2017Facet", "Transport/uatcp-uasc-uabinary"}, nil},
	{"Embedded DataChange Subscription Server", "Server/EmbeddedDataChangeSubscription", nil, []unit{
		{"Monitor Basic", "items are created, modified, deleted, and change their mode", "changes server.TestModifyItem server.TestMonitoringModes"},
		{"Monitor Items 2", "500 in each subscription", "capacity"},
		{"Monitor QueueSize_1", "the newest value is kept", "changes"},
		{"Monitor Value Change", "changes of a value, and of a part of an array", "changes"},
		{"Subscription Basic", "create, modify, delete, Publish, Republish, SetPublishingMode", "changes server.TestPublishingModeAndModify server.TestRepublish"},
		{"Subscription Minimum 1", "5 in each session", "capacity"},
		{"Subscription Publish Min 02", "10 requests wait in each session", "capacity"},
		{"Subscription PublishRequest Queue Overflow", "the oldest request is answered with BadTooManyPublishRequests", "server.TestTooManyPublishRequests"},
	}},
	{"Micro Embedded Device 2017 Server", "Server/MicroEmbeddedDevice2017", []string{"Server/NanoEmbeddedDevice2017", "Server/EmbeddedDataChangeSubscription"}, []unit{
		{"Session Minimum 2 Parallel", "50 sessions", "capacity"},
	}},
	{"Standard DataChange Subscription 2017 Server", "Server/StandardDataChangeSubscription2017", []string{"Server/EmbeddedDataChangeSubscription"}, []unit{
		{"Base Info GetMonitoredItems Method", "the handles of a subscription's items", "changes server.TestGetMonitoredItems"},
		{"Base Info ResendData Method", "current values are sent again", "changes server.TestResendData"},
		{"Monitor Items 10", "500 in each subscription", "capacity"},
		{"Monitor Items 100", "500 in each subscription", "capacity"},
		{"Monitor MinQueueSize_02", "a queue of 5 for each item", "capacity server.TestQueueOverflow"},
		{"Monitor Triggering", "SetTriggering", "server.TestTriggeredItemsReportWhatTheyQueued server.TestTriggeringRefusals"},
		{"Monitored Items Deadband Filter", "the absolute dead-band", "server.TestDeadband server.TestDeadbandRefusals"},
		{"Subscription Minimum 02", "5 in each session", "capacity"},
		{"Subscription Publish Min 05", "10 requests wait in each session", "capacity"},
	}},
	{"Embedded 2017 UA Server", "Server/EmbeddedUA2017", []string{"Server/MicroEmbeddedDevice2017", "Server/StandardDataChangeSubscription2017"}, []unit{
		{"Base Info Type System", "every type in use is there with its supertypes; instances have the mandatory children of their types, and values their data types", "types"},
		{"Security Default ApplicationInstance Certificate", "the certificate that Quorate makes for itself is valid, and names the application and its host", "certificate"},
		{"Security Policy Required", "Basic256Sha256, Aes128_Sha256_RsaOaep and Aes256_Sha256_RsaPss, signed and encrypted", "endpoint.TestDiscovery endpoint.TestApplicationsMustBeTrusted"},
	}},
	{"Enhanced DataChange Subscription 2017 Server", "Server/EnhancedDataChangeSubscription2017", []string{"Server/StandardDataChangeSubscription2017"}, []unit{
		{"Monitor Items 500", "500 in each subscription", "capacity"},
		{"Monitor MinQueueSize_05", "a queue of 5 for each item", "capacity"},
		{"Subscription Minimum 05", "5 in each session", "capacity"},
		{"Subscription Publish Min 10", "10 requests wait in each session", "capacity"},
	}},
	{"Standard 2017 UA Server", "Server/StandardUA2017", []string{"Server/EmbeddedUA2017", "Server/EnhancedDataChangeSubscription2017", "Security/UserToken/Server/X509Certificate"}, []unit{
		{"Base Info Diagnostics †", "the summary, and the diagnostics of sessions and subscriptions", "capacity server.TestDiagnosticsSummary server.TestDiagnosticsOfSessionsAndSubscriptions"},
		{"Discovery Register", "RegisterServer, where the discovery server has nothing newer", "endpoint.TestRegistrationWithAnOldDiscoveryServer"},
		{"Discovery Register2", "RegisterServer2, renewed and withdrawn", "endpoint.TestRegistrationIsRenewedAndWithdrawn"},
		{"Session Cancel", "Publish requests and requests for files are cancelled; a Call that is under way runs to its end", "server.TestTimeoutHintAndCancel server.TestErrandsAreCancelled"},
		{"Session Minimum 50 Parallel", "50 sessions", "capacity"},
		{"View Minimum Continuation Point 05", "5 in each session", "capacity"},
	}},
}
