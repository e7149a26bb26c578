package glossary

// levels are the bands, the best first, and then the reasons that are not named after one. Numbers and times are the defaults.
var levels = []Entry{
	{
		Name:    "Authoritative",
		Is:      "Nothing is wrong with this server: a Primary shows 255, a Backup 100.",
		Clients: "They use the Primary, and keep the Backup in reserve.",
		Do:      "Nothing.",
	},
	{
		Name:    "Isolated",
		Is:      "This server works, but reaches no other server of its set: a Primary shows 230, a Backup 80.",
		Clients: "They stay with a Primary. Most take a Backup once its Primary is gone; some take no server below 200.",
		Do:      "Start the other servers, or mend the network to them. If the Primary stays away, make this Backup the Primary.",
	},
	{
		Name:    "Mid-apply",
		Is:      "This server is putting a new topology into effect, or a tool has announced work on it: a Primary shows 200, a Backup 50.",
		Clients: "They stay with a Primary, since 200 is still Healthy.",
		Do:      "Wait: `quorate apply status` shows how far it is. After 10 minutes the work counts as failed; `quorate lease end SERVER` ends it sooner.",
	},
	{
		Name:    "Unconfirmed",
		Is:      "The group does not confirm this server's role just now, so another might be the Primary: a Primary shows 190, a Backup 70.",
		Clients: "They go to a Healthy server if there is one. Otherwise most stay; some take no server below 200.",
		Do:      "After a swap or a restart, wait some 6 seconds. If it lasts, start the members that are down, or mend the network to them: `quorate status` names them.",
	},
	{
		Name:    "Recovering",
		Is:      "This server is back from a restart or a fault, and has to run well for a minute first: a Primary shows 180, a Backup 30.",
		Clients: "They go to a Healthy server if there is one. Otherwise most use the highest level; some take no server below 200.",
		Do:      "Wait: it ends by itself. If it doesn't, the server fails again and again, or can't read its own endpoint: look at its log.",
	},
	{
		Name:    "NoSource",
		Is:      "This server has lost a server of the plant whose tags it shows, and another of its set still reaches it: a Primary shows 20, a Backup 10.",
		Clients: "They go to the server that has the tags.",
		Do:      "Mend the way from this server to the source that the reason names. `quorate source check` tries it now.",
	},
	{
		Name:    "InvalidTopology",
		Is:      "What the servers find contradicts the topology: two claim to be the Primary, or one has another ApplicationUri. They show 2.",
		Clients: "They go to any other server that has a higher level.",
		Do:      "Correct the ApplicationUri or URL that the reason names. If a data directory was copied, remove that member, clear its data and add it again.",
	},
	{
		Name:    "NoData",
		Is:      "This server has nothing to serve: it is starting, stopping or faulted, or is in no set. It shows 1.",
		Clients: "They go to the server with the highest level.",
		Do:      "Read the reason beside the level, and then the member's log.",
	},
	{
		Name: "Maintenance", plain: true,
		Is:      "Somebody took this server out of service on purpose. It shows 0, which nothing else does.",
		Clients: "They leave, and come back at the time that was announced.",
		Do:      "When the work is done: End maintenance on the page of the set, or `quorate maintenance off SERVER`. It doesn't end by itself.",
	},
	{
		Name: "stand-in", Also: []string{"stands in", "standing in"},
		Is:      "The Primary is gone or has given way, so this Backup shows a Healthy level in its place, as the set's policy standIn allows.",
		Clients: "They use this server, and may stay with it until the Primary is fit again.",
		Do:      "Bring the Primary back, or make this server the Primary.",
	},
	{
		Name:    "witness",
		Is:      "A member that is in no redundant set. It only votes, so that the group goes on when one of two servers is lost. It shows 1.",
		Clients: "They don't use it.",
		Do:      "Nothing: that is as it should be. Keep it running, on a machine of its own.",
	},
	{
		Name: "unreachable", plain: true,
		Is:      "This server gets no answer from the servers that are named, but reaches another of its set. Its level is not lowered for that.",
		Clients: "They stay where they are, unless their own server is among those named.",
		Do:      "Start the servers that are named, or mend the network to them.",
	},
	{
		Name: "not initialised", plain: true,
		Is:      "This member has just started, or is new in its set, and has not heard from the group yet. It shows 1.",
		Clients: "They go to the server with the highest level.",
		Do:      "Wait a few seconds. If it lasts, the group has no leader or is out of reach: `quorate status` says which.",
	},
	{
		Name:    "diverged",
		Is:      "What this member has stored differs from what most members have, so it has stopped answering. It shows 1.",
		Clients: "They go to the server with the highest level.",
		Do:      "Stop it, keep its data directory for a report, and start it with an empty one. Then `quorate member replace ID`.",
	},
	{
		Name: "stopping", plain: true,
		Is:      "This member was told to stop, and says so first. It shows 1.",
		Clients: "They go to the server with the highest level, before the connection is lost.",
		Do:      "Start it again when you are done. It is Recovering for a minute then.",
	},
	{
		Name:    "watchdog",
		Is:      "The part of this member that works out its level has not run for 10 seconds, so the last level is not believed. It shows 1.",
		Clients: "They go to the server with the highest level.",
		Do:      "Look whether its machine is overloaded or was paused. If it lasts, restart the member.",
	},
}
