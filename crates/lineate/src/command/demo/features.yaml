# Will this ride arrive late? What a ride-hailing service knows when a ride is booked.
project: rides
entities:
  - {name: driver, keys: [{name: driver_id, type: int64}]}
  - {name: zone,   keys: [{name: zone, type: string}]}
views:
  - name: driver_stats
    entity: driver
    event_time: event_timestamp
    created_time: created_timestamp
    ttl: 2h
    owner: drivers@rides.example
    description: How a driver has been doing, every half hour
    features: [{name: recent_delay_min, type: float64}, {name: rides_today, type: int64}]
  - name: zone_traffic
    entity: zone
    event_time: event_timestamp
    created_time: created_timestamp
    ttl: 1h
    owner: city@rides.example
    description: Traffic and demand in a zone, every quarter of an hour; some values are corrected a day later
    features: [{name: traffic, type: float64}, {name: requests, type: int64}]
  - name: bookings
    entity: driver
    event_time: booked_at
    created_time: known_at
    identity: [ride_id]
    owner: dispatch@rides.example
    description: Raw events, one for each booked ride
    features: [{name: ride_id, type: int64}, {name: zone, type: string}]
  - name: driver_load
    entity: driver
    events: bookings
    description: How busy a driver is, counted by the store
    aggregates: [{name: rides, count: "*", over: [1h, 1d]}]
services:
  - name: late_ride
    description: Traffic where the ride begins and where it ends, and the driver
    features:
      - driver_stats.*
      - {view: zone_traffic, as: pickup,  keys: {zone: pickup_zone}}
      - {view: zone_traffic, as: dropoff, keys: {zone: dropoff_zone}}
      - driver_load.*
