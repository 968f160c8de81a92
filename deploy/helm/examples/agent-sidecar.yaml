# A user for the application in application.yaml. Its certificate is in the Secret RELEASE-user-shop.
users:
  shop:
    write: [shop/, redis/, .consul/shop/]
    read: [config/]
    quota: 1GiB
