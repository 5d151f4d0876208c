domain: fed.example.org
ingressProxy: {service: {loadBalancerSourceRanges: [192.0.2.0/24]}}
